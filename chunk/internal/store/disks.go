package store

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/proto/pb"
)

// Disks returns the status of each volume. It waits for no I/O.
func (s *Store) Disks() []*pb.DiskStatus {
	var list []*pb.DiskStatus
	for _, vol := range s.Volumes() {
		list = append(list, vol.Status())
	}
	return list
}

// Refresh measures the free space of a volume, retries a superblock that could not be saved, and
// settles the replicas that were displaced while its disk hung.
func (s *Store) Refresh(vol *replica.Volume) {
	if vol.Saved() != nil && vol.Writable() == nil {
		if err := s.catchUp(vol); err != nil {
			_ = vol.Failed("write superblock", vol.Path(), err) // Status reports it
		}
	}
	vol.SettleDisplaced()
	if vol.Refresh() {
		s.replicas.Changes().Wake()
	}
}

// eachWorking runs do for all volumes at once, except those that have failed or hang. These take no
// new replicas, and report no free space.
func (s *Store) eachWorking(do func(*replica.Volume)) {
	_ = datadir.InParallel(s.Volumes(), func(vol *replica.Volume) error { // Status reports a hang
		if vol.Responsive() != nil {
			return nil
		}
		return vol.Await(func() error { do(vol); return nil })
	})
}

// reclaimFor is how long one reclaim command unlinks files before it reports what is free.
const reclaimFor = time.Second

// Reclaim finishes the deferred unlinks and measures the disks. Busy: some unlinks remain.
func (s *Store) Reclaim(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, reclaimFor)
	defer cancel()
	var group errgroup.Group
	for _, vol := range s.Volumes() {
		if vol.Responsive() != nil { // it takes no new replicas anyway
			continue
		}
		group.Go(func() error { return vol.Await(func() error { return vol.Reclaim(ctx) }) })
	}
	return group.Wait()
}

// Measure measures the working disks now.
func (s *Store) Measure() { s.eachWorking(func(vol *replica.Volume) { vol.Measure() }) }

// DeleteQuarantined empties the quarantine of every volume that is in service.
func (s *Store) DeleteQuarantined(ctx context.Context) error {
	var errs []error
	for _, vol := range s.Volumes() {
		errs = append(errs, vol.Await(func() error { return vol.DeleteQuarantined(ctx) }))
	}
	return errors.Join(errs...)
}

// ReportConditions queues the replicas of every volume whose condition has changed for the next
// heartbeat. Only one goroutine may call it. It waits for no disk.
func (s *Store) ReportConditions() {
	before := s.reported
	s.reported = map[*replica.Volume]datadir.Condition{}
	for _, vol := range s.Volumes() {
		if s.reported[vol] = vol.Condition(); s.reported[vol] != before[vol] {
			count := vol.ReportAll()
			s.log.Warn("data directory changed state; reporting its replicas to the master", "dir", vol.Path(), "replicas", count)
		}
	}
}

// SuspectHang has every disk probed at once, because one of them seems to hang.
func (s *Store) SuspectHang() {
	for _, vol := range s.Volumes() {
		vol.SuspectHang()
	}
}

// SetTypicalLatency sets how long a probe takes on comparable disks.
func (s *Store) SetTypicalLatency(typical time.Duration) {
	for _, vol := range s.Volumes() {
		vol.SetTypicalLatency(typical)
	}
}

// SetTypicalReadLatency sets how long a read takes on comparable disks.
func (s *Store) SetTypicalReadLatency(typical time.Duration) {
	for _, vol := range s.Volumes() {
		vol.SetTypicalReadLatency(typical)
	}
}

// CheckPresence gives up the replicas of a volume if its disk is gone.
func (s *Store) CheckPresence(vol *replica.Volume) {
	if err := vol.CheckPresence(); err != nil {
		vol.LoseAll(err)
	}
}
