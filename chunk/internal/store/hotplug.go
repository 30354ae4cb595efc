package store

import (
	"cmp"
	"errors"
	"path/filepath"
	"slices"
	"time"

	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
)

// Calls of AddDisk, AdmitDisk, RetireDisk and RemoveDisk must not overlap.

var errRetired = errors.New("the directory is no longer in use")

// AddDisk puts a data directory into service. The caller must start its VolumeTasks.
func (s *Store) AddDisk(path string) (*replica.Volume, error) {
	staged, err := s.StageDisk(filepath.Clean(path), s.requireFormatted)
	if err == nil {
		err = s.AdmitDisk(staged)
	}
	return staged.Volume, err
}

// StageDisk is the first and slow half of AddDisk, and affects no other directory. With formatted it
// refuses an empty one. The caller must admit or release the result.
func (s *Store) StageDisk(path string, formatted bool) (staged replica.Staged, err error) {
	vol, err := s.replicas.LockVolume(s.fs, path, formatted)
	if err != nil {
		return staged, err
	}
	if _, err = vol.Load(); err == nil {
		err = s.identity.Recognize(vol.Dir)
	}
	if err == nil {
		err = vol.Prepare(s.boot, vol.Superblock().Incarnation)
	}
	if err == nil {
		err = vol.LoadIndex()
	}
	if err == nil {
		staged, err = vol.Stage()
	}
	if vol.Refresh(); err == nil && !vol.ReadOnly() {
		err = vol.Writable()
	}
	if err != nil {
		return staged, errors.Join(err, vol.Release())
	}
	vol.ClearOutdated()
	vol.RecordBoot(s.boot)
	s.loadMark(vol)
	return staged, nil
}

// AdmitDisk is the second half of AddDisk. The volume replaces a retired one of the same path.
func (s *Store) AdmitDisk(staged replica.Staged) error {
	vol := staged.Volume
	if err := s.enroll(vol); err != nil {
		return errors.Join(err, vol.Release())
	}
	staged.Merge()
	at := len(s.Volumes())
	for i, old := range s.Volumes() {
		if old.Path() == vol.Path() {
			s.identity.Remove(old.Dir)
			at = i
		}
	}
	s.replicas.Attach(vol, at)
	s.storeSiblings()
	syncx.Notify(s.drainWake)
	s.replicas.Changes().Wake()
	return nil
}

// enroll gives a volume the server's restore mark and identity.
func (s *Store) enroll(vol *replica.Volume) error {
	if mark := s.RestoreMark(); vol.RestoreMark().Epoch < mark.Epoch {
		if vol.Count() > 0 {
			return vol.Refuse(proto.E(proto.Busy, "", "", "it was absent when the master was restored from a backup; restart the chunkserver"))
		}
		vol.StoreMark(s.identity.Membership().Cluster, datadir.RestoreMark{Epoch: mark.Epoch, Generation: uint64(mark.Generation)})
	}
	return s.identity.Add(vol.Dir)
}

// RetireDisk forgets the replicas of a failed or hung volume, without waiting for its disk. In the
// background it calls stop to end the volume's tasks, and then unlocks the directory.
func (s *Store) RetireDisk(vol *replica.Volume, stop func()) {
	if vol.IsRetired() {
		return
	}
	vol.Retire(cmp.Or(vol.Responsive(), errRetired))
	s.identity.OutdateFailed()
	closeAll := vol.Forget()
	vol.ReportAll() // those that are locked
	go func() {
		stop()
		closeAll()
		for vol.Count() > 0 {
			time.Sleep(diskPoll)
			vol.Forget()()
		}
		releaseWhenIdle(vol)
	}()
}

// RemoveDisk lets go of a data directory that is drained, has failed or hangs. It calls stop to end
// the volume's tasks.
func (s *Store) RemoveDisk(vol *replica.Volume, stop func()) error {
	s.changing <- struct{}{}
	works := vol.Responsive() == nil
	var why string
	switch {
	case works && (!vol.IsDecommissioned() || vol.Count() > 0):
		why = "it stays in use until 'distrifs decommission NODE --disk DIR' has drained it"
	case !slices.ContainsFunc(s.Volumes(), func(other *replica.Volume) bool { return other != vol && !other.IsRetired() }):
		why = "it is the last one"
	default:
		s.replicas.Detach(vol)
	}
	if <-s.changing; why != "" {
		return proto.E(proto.Busy, "remove data directory", vol.Path(), why)
	}
	defer s.replicas.Changes().Wake()
	defer s.storeSiblings()
	if !works {
		s.RetireDisk(vol, stop)
		s.identity.Remove(vol.Dir)
		return nil
	}
	s.identity.Remove(vol.Dir)
	return vol.Supervise(func() error {
		stop()
		err := vol.RecordStop(true)
		vol.Retire(errRetired) // so that a late call is not taken for a failure
		return errors.Join(err, vol.Release())
	})
}
