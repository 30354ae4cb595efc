package store

import (
	"context"
	"time"

	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
)

const (
	// After a pass that moved nothing, a drain rests for a multiple of its duration, within bounds.
	drainRestFactor            = 20
	minDrainRest, maxDrainRest = time.Second, time.Minute

	maxListed = 100_000 // ids in one result of ListDisk
)

func (s *Store) volumeAt(op, path string) (*replica.Volume, error) {
	for _, vol := range s.Volumes() {
		if vol.Path() == path {
			return vol, nil
		}
	}
	return nil, proto.E(proto.NotFound, op, path, "this chunkserver has no such data directory")
}

// ListDisk returns the next chunk ids in a data directory.
func (s *Store) ListDisk(path string, after proto.ChunkID) (ids []uint64, err error) {
	vol, err := s.volumeAt("list", path)
	if err != nil {
		return nil, err
	}
	items := vol.List(after)
	for _, item := range items[:min(len(items), maxListed)] {
		ids = append(ids, uint64(item.Id))
	}
	return ids, nil
}

// DecommissionDisk durably begins or cancels the draining of a data directory.
func (s *Store) DecommissionDisk(ctx context.Context, path string, on bool) error {
	select {
	case s.changing <- struct{}{}:
		defer func() { <-s.changing }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	vol, err := s.volumeAt("decommission", path)
	if err == nil {
		err = vol.Await(func() error { return vol.SetDecommissioned(on) })
	}
	if err == nil {
		vol.Log().Info("an operator has begun or cancelled the decommissioning of the data directory", "decommissioned", on)
		syncx.Notify(s.drainWake)
	}
	return err
}

// Drain empties the decommissioned volumes until ctx ends, at no more than rate bytes per second
// unless that is 0. Call it only while the server is registered: before that, the volumes may have
// yet to be reconciled with a restored master, each by its own mark.
func (s *Store) Drain(ctx context.Context, rate uint64) {
	var drainer *replica.Drainer
	for {
		began, moved, left := time.Now(), false, false
		for _, vol := range s.Volumes() {
			if drains(vol) && vol.Count() > 0 {
				if drainer == nil {
					drainer = s.replicas.NewDrainer()
				}
				own, progress := drainer, false
				err := vol.Await(func() error { progress = drainPass(ctx, own, vol, rate); return nil })
				if err != nil {
					drainer = nil // the hung pass keeps it
				} else if progress {
					moved = true
				}
			}
			if drains(vol) && vol.Count() > 0 {
				left = true
			} else {
				vol.SetOverflow(false)
			}
		}
		var again <-chan time.Time
		switch {
		case ctx.Err() != nil:
			return
		case !left:
			drainer = nil
		case moved:
			again = time.After(minDrainRest)
		default:
			again = time.After(min(max(drainRestFactor*time.Since(began), minDrainRest), maxDrainRest))
		}
		select {
		case <-again:
		case <-s.drainWake:
		case <-ctx.Done():
			return
		}
	}
}

// drains is false for a failed disk, whose chunks the master copies from other chunkservers.
func drains(vol *replica.Volume) bool { return vol.IsDecommissioned() && !vol.Is(datadir.Failing) }

// drainPass moves the idle replicas of a volume, and then the others. What finds no space, or stays
// for a whole pass without progress, is left to the master until the rest fits again.
func drainPass(ctx context.Context, drainer *replica.Drainer, vol *replica.Volume, rate uint64) (progress bool) {
	items, lacksSpace := vol.List(0), false
	var remaining int64 // bytes
	for _, item := range items {
		remaining += item.Bytes
	}
	for _, force := range []bool{false, true} {
		var left []replica.Item
		for _, item := range items {
			if ctx.Err() != nil || !drains(vol) {
				return progress
			}
			began := time.Now()
			moved, err := drainer.Move(ctx, item, vol, force)
			if moved {
				if remaining -= item.Bytes; drainer.HasRoom(vol, remaining) {
					lacksSpace = false
					vol.SetOverflow(false)
				}
			}
			switch {
			case proto.KindOf(err) == proto.NoSpace:
				lacksSpace = true
			case !moved:
				left = append(left, item) // a failure has marked the replica or the disk
			case rate > 0:
				syncx.SleepUntil(ctx, began.Add(time.Duration(float64(item.Bytes)/float64(rate)*float64(time.Second))))
			}
			progress = progress || moved
		}
		items = left
	}
	vol.SetOverflow(vol.Count() > 0 && (lacksSpace || !progress))
	return progress
}
