package chunk

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/chunk/internal/scrub"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
)

// After a failed attempt to load a disk, the next waits for a multiple of its duration.
const reopenRestFactor, maxReopenRest = 10, time.Minute

// SetDirs changes the data directories of a running chunkserver. It adds those that are new, and
// unlocks those that are left out, which must be drained, failed or hung. A directory that it refuses
// stays as it was, and does not keep it from the others.
func (s *Server) SetDirs(dirs []string) error {
	done := make(chan error, 1)
	if !s.start(func() { done <- s.setDirs(dirs) }) {
		return proto.E(proto.Unavailable, "change the data directories", "", "the chunkserver is closed")
	}
	return <-done
}

// ReportReload tells the cluster's operators why new settings were not applied, until it is called
// with nil.
func (s *Server) ReportReload(refusal error) {
	var why string
	if refusal != nil {
		why = printable.Valid(fmt.Sprintf("%.300s", refusal))
	}
	s.refusedReload.Store(&why)
}

func (s *Server) setDirs(dirs []string) error {
	s.changingDirs.Lock()
	defer s.changingDirs.Unlock()
	var errs []error
	wanted := map[string]bool{}
	for _, dir := range dirs {
		dir = filepath.Clean(dir)
		wanted[dir] = true
		if slices.ContainsFunc(s.store.Volumes(), func(vol *replica.Volume) bool { return vol.Path() == dir }) {
			continue
		}
		vol, err := s.store.AddDisk(dir)
		if errs = append(errs, err); err == nil {
			s.startVolume(vol)
			vol.Log().Info("added a data directory")
		}
	}
	for _, vol := range s.store.Volumes() {
		if wanted[vol.Path()] {
			continue
		}
		err := s.store.RemoveDisk(vol, s.stopperOf(vol))
		if errs = append(errs, err); err == nil {
			delete(s.volumeTasks, vol)
			vol.Log().Info("removed a data directory")
		}
	}
	return errors.Join(errs...)
}

// stopperOf returns a function that ends the tasks of a volume and waits for them. Needs changingDirs.
func (s *Server) stopperOf(vol *replica.Volume) func() {
	if stop := s.volumeTasks[vol]; stop != nil {
		return stop
	}
	return func() {}
}

func (s *Server) startVolumes() {
	s.changingDirs.Lock()
	defer s.changingDirs.Unlock()
	for _, vol := range s.store.Volumes() {
		s.startVolume(vol)
	}
}

// startVolume starts the background work of a volume, unless that runs. Needs changingDirs.
func (s *Server) startVolume(vol *replica.Volume) {
	if s.volumeTasks[vol] != nil {
		return
	}
	s.start(func() { s.awaitReplacement(vol) })
	if vol.IsRetired() {
		return
	}
	ctx, cancel := context.WithCancel(s.ctx)
	tasks := append(s.store.VolumeTasks(ctx, vol, s.config.IndexAfter),
		func() { s.backups.Run(ctx, vol.Dir) },
		func() { vol.RestoreHoles(ctx) },
		func() { syncx.Every(ctx, syncEvery, nil, func() { syncDue(vol) }) },
		func() {
			syncx.Every(ctx, refreshEvery, nil, func() { s.store.Refresh(vol); s.store.CheckPresence(vol) })
		},
	)
	if period := cmp.Or(s.config.ScrubPeriod, scrub.DefaultPeriod); period >= 0 {
		tasks = append(tasks, func() { scrub.Run(ctx, s.store, vol, period) })
	}
	ended := make(chan struct{})
	started := s.start(func() {
		defer close(ended)
		var group sync.WaitGroup
		for _, task := range tasks {
			group.Go(task)
		}
		group.Wait()
	})
	s.volumeTasks[vol] = func() {
		if cancel(); started {
			<-ended
		}
	}
}

func syncDue(vol *replica.Volume) {
	if err := vol.SyncDue(); err != nil {
		vol.Log().Warn("background sync failed", "error", err)
	}
}

// awaitReplacement watches the path of a volume until the volume is removed. Once it is out of
// service, the data directory that appears there takes its place: the same disk, or a new one.
func (s *Server) awaitReplacement(old *replica.Volume) {
	var lastFault string
	for pause := refreshEvery; syncx.Sleep(s.ctx, pause) == nil && slices.Contains(s.store.Volumes(), old); {
		if !s.lease.Valid() { // only a registration tells whether the master was restored
			continue
		}
		if !old.IsRetired() {
			if old.IsSuperseded(s.config.FS, old.Count() == 0) {
				s.ifAttached(old, func() { s.store.RetireDisk(old, s.stopperOf(old)) })
			}
			continue
		}
		began := time.Now()
		err := s.replace(old)
		if err == nil {
			return
		}
		pause = min(max(reopenRestFactor*time.Since(began), refreshEvery), maxReopenRest)
		if errors.Is(err, proto.InUse) && errors.Is(old.Writable(), datadir.ErrHangs) {
			continue // this process holds the lock, in a call that is stuck
		}
		if err.Error() != lastFault {
			lastFault = err.Error()
			old.Retire(err)
			old.Log().Warn("the data directory stays out of service", "error", err)
		}
	}
}

func (s *Server) replace(old *replica.Volume) error {
	staged, err := s.store.StageDisk(old.Path(), true)
	if err != nil {
		return err
	}
	wanted := s.lease.Valid() && s.ifAttached(old, func() {
		if err = s.store.AdmitDisk(staged); err == nil {
			delete(s.volumeTasks, old)
			s.startVolume(staged.Volume)
			staged.Log().Info("the data directory is back in service", "replicas", staged.Count())
		}
	})
	if !wanted {
		return errors.Join(errors.New("loading it was interrupted"), staged.Release())
	}
	return err
}

// ifAttached runs change under changingDirs, unless the volume was removed or the server closed.
func (s *Server) ifAttached(vol *replica.Volume, change func()) bool {
	s.changingDirs.Lock()
	defer s.changingDirs.Unlock()
	attached := s.ctx.Err() == nil && slices.Contains(s.store.Volumes(), vol)
	if attached {
		change()
	}
	return attached
}
