package backups

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/chunk/internal/identity"
	"github.com/distrifs/distrifs/internal/storedbackup"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	keepCurrent = 2 // backups since the latest restore
	keepEarlier = 2 // histories that restores have given up, with one backup each

	// checkEvery is the interval at which a directory in use is listed again, a failed write of the
	// revocations is repeated, and an abandoned backup is looked for.
	checkEvery = time.Minute
)

// Keeper keeps the backups and revocations of one chunkserver. It is safe for concurrent use.
type Keeper struct {
	identity *identity.Identity

	mu          sync.Mutex
	shelves     map[*datadir.Dir]*shelf
	receiver    *shelf   // of the latest backup
	loaded      [][]byte // revocations found at the start
	revocations []byte   // from the master; nil: it has sent none
}

// New returns a Keeper without directories.
func New(self *identity.Identity) *Keeper {
	return &Keeper{identity: self, shelves: map[*datadir.Dir]*shelf{}}
}

// cluster is zero until the server has joined one.
func (k *Keeper) cluster() (id proto.ClusterID) {
	if m := k.identity.Membership(); m != nil {
		id = m.Cluster
	}
	return id
}

// Run keeps files in a data directory until ctx ends.
func (k *Keeper) Run(ctx context.Context, dir *datadir.Dir) {
	s := newShelf(dir)
	s.locked(func() error { return s.scan(k.cluster()) }, "cannot list the backups")
	k.mu.Lock()
	k.shelves[dir] = s
	k.mu.Unlock()
	defer func() {
		k.mu.Lock()
		delete(k.shelves, dir)
		k.mu.Unlock()
		s.close()
	}()
	ticker := time.NewTicker(checkEvery)
	defer ticker.Stop()
	for {
		s.locked(func() error { return s.saveRevocations(k.latestRevocations()) }, "cannot store the revocations")
		select {
		case <-s.wake:
		case <-ticker.C:
			s.locked(func() error { return s.check(k.cluster()) }, "cannot list the backups")
		case <-ctx.Done():
			return
		}
	}
}

// working returns the shelves whose disks take writes.
func (k *Keeper) working() []*shelf {
	k.mu.Lock()
	all := slices.Collect(maps.Values(k.shelves))
	k.mu.Unlock()
	slices.SortFunc(all, func(a, b *shelf) int { return cmp.Compare(a.path, b.path) })
	return slices.DeleteFunc(all, func(s *shelf) bool { return s.dir.Responsive() != nil })
}

// Newest returns the newest backup on a disk that stays in service, or nil.
func (k *Keeper) Newest() (newest *pb.StoredBackup) {
	for _, s := range k.working() {
		if !s.dir.IsDecommissioned() && storedbackup.Compare(s.newest(), newest) > 0 {
			newest = s.newest()
		}
	}
	return newest
}

// Store takes the next piece of a backup.
func (k *Keeper) Store(ctx context.Context, piece *pb.StoreBackup) error {
	s, err := k.receiverOf(piece)
	if err != nil {
		return err
	}
	defer s.dir.Pace(ctx, len(piece.Data), 0)()
	if err := s.await(func() error { return s.receive(k.cluster(), piece) }); err != nil || !piece.Last {
		return err
	}
	if err := k.prune(piece.Backup.Restore, keepEarlier); err != nil {
		s.dir.Log().Warn("cannot remove an old backup", "error", err)
	}
	return nil
}

func (k *Keeper) receiverOf(piece *pb.StoreBackup) (*shelf, error) {
	_, parsed := storedbackup.Parse(storedbackup.Name(k.cluster(), cmp.Or(piece.Backup, &pb.StoredBackup{})))
	switch {
	case parsed.GetStart() == 0:
		return nil, refusal(proto.Malformed, "its description is invalid")
	case storedbackup.Compare(piece.Backup, k.Newest()) < 0:
		return nil, refusal(proto.OldEpoch, "the chunkserver has a newer one")
	}
	var chosen *shelf
	if piece.Offset == 0 {
		chosen = k.choose()
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if piece.Offset == 0 {
		k.receiver = chosen
	}
	if k.receiver == nil {
		return nil, refusal(proto.NoSpace, "no disk is writable and has space for it")
	}
	return k.receiver, nil
}

// choose returns the shelf for a new backup, or nil. It stays with the disk of the newest one while
// that works, so that no other disk holds an outdated backup.
func (k *Keeper) choose() (best *shelf) {
	newest := k.Newest()
	for _, s := range k.working() {
		switch {
		case s.dir.Available() == 0:
		case newest != nil && s.newest() == newest && !s.failed.Load():
			return s
		case best == nil || s.isBetterThan(best):
			best = s
		}
	}
	return best
}

// Purge removes the backups from before a restore, if there is one from after it.
func (k *Keeper) Purge() error { return k.prune(k.Newest().GetRestore(), 0) }

// prune removes all backups but the newest ones since a restore, and the last ones of so many other
// histories. It prefers the histories that went furthest.
func (k *Keeper) prune(restore uint64, histories int) error {
	shelves := k.working()
	var all, kept, others []*pb.StoredBackup
	for _, s := range shelves {
		all = append(all, s.list()...)
	}
	slices.SortStableFunc(all, newestFirst)
	for _, b := range all {
		sameHistory := func(other *pb.StoredBackup) bool { return other.Restore == b.Restore }
		switch {
		case b.Restore > restore: // on a decommissioned disk, or it has just arrived
			return nil
		case b.Restore == restore && len(kept) < keepCurrent:
			kept = append(kept, b)
		case b.Restore != restore && !slices.ContainsFunc(others, sameHistory):
			others = append(others, b)
		}
	}
	slices.SortStableFunc(others, func(a, b *pb.StoredBackup) int { return cmp.Compare(b.Index, a.Index) })
	kept = append(kept, others[:min(len(others), histories)]...)
	var errs []error
	for _, s := range shelves {
		for _, b := range s.list() {
			if slices.Contains(all, b) && !slices.Contains(kept, b) {
				errs = append(errs, s.await(func() error { return s.remove(k.cluster(), b) }))
			}
		}
	}
	return errors.Join(errs...)
}

func newestFirst(a, b *pb.StoredBackup) int { return storedbackup.Compare(b, a) }

func refusal(kind proto.Kind, why string) error { return proto.E(kind, "store", "a backup", why) }
