package chunk

import (
	"context"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// reclaimFor is how long one reclaim command unlinks files before it reports what is free.
const reclaimFor = time.Second

// refresh measures the disk's free bytes and inodes. It reports whether they changed so much that
// the master should hear of it before the next regular heartbeat.
func (f *folder) refresh() (changed bool) {
	f.measuring <- struct{}{} // or an older measurement could overwrite a newer one
	defer func() { <-f.measuring }()
	var info disk.FSInfo
	total, free, err := f.fs.Usage(f.path)
	if err == nil {
		info, err = disk.Describe(f.fs, f.path)
	}
	if err != nil {
		_ = f.failed("query free space of", f.path, err) // noted in f.fault, which status reports
		return false
	}
	usable := free >= minFree && !f.stillFull()
	f.mu.Lock()
	defer f.mu.Unlock()
	changed = f.total != 0 && (differs(f.free, free) || differs(f.info.FreeInodes, info.FreeInodes))
	f.total, f.free, f.info, f.placed = total, free, info, 0
	switch {
	case info.Inodes > 0 && info.FreeInodes == 0:
		f.full = true
	case usable:
		f.full = f.unsaved.Load()
	}
	return changed
}

// differs reports whether two amounts are more than 1 % apart.
func differs(a, b uint64) bool { return max(a, b)-min(a, b) > max(a, b)/100 }

var bootID = sync.OnceValue(ThisBoot)

// filesystemID is equal for directories that share their free space, also across processes. The
// size tells apart directories under different project quotas. It needs f.mu.
func (f *folder) filesystemID() string {
	if f.info.Device == 0 || bootID() == "" {
		return ""
	}
	return fmt.Sprintf("%s/%x/%x", bootID(), f.info.Device, f.total)
}

// reclaim finishes the deferred unlinks and measures the disks. Busy: some unlinks remain.
func (s *Store) reclaim(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, reclaimFor)
	defer cancel()
	var group errgroup.Group
	for _, f := range s.folders {
		if !f.is(healthy) { // it may hang, and takes no new replicas anyway
			continue
		}
		group.Go(func() error {
			defer f.refresh()
			for ctx.Err() == nil {
				if _, ok := f.removeNextLeftover(); !ok {
					return nil
				}
			}
			return proto.E(proto.Busy, "reclaim space in", f.path, "deleted replicas are still being unlinked")
		})
	}
	return group.Wait()
}
