package store

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
)

// balanceFor is how long one command moves replicas, and so how long a canceled rebalance goes on.
const balanceFor = 10 * time.Second

// diskUse is how full a volume is.
type diskUse struct {
	*replica.Volume
	total, used float64 // bytes
}

func (u diskUse) share() float64 { return u.used / u.total }

// BalanceDisks moves idle replicas from a fuller disk to the emptiest, at no more than rate bytes
// per second unless that is 0. Busy: it has moved some, and should be called again.
func (s *Store) BalanceDisks(ctx context.Context, rate uint64) error {
	uses := s.diskUses()
	for _, from := range slices.Backward(uses) {
		if from.share()-uses[0].share() <= proto.BalanceTolerance {
			break
		}
		if from.SharesSpaceWith(uses[0].Dir) {
			continue
		}
		if moved, err := s.evenOut(ctx, from, uses[0], rate); err != nil {
			return err
		} else if moved > 0 {
			s.log.Info("replicas moved between disks", "replicas", moved, "from", from.Path(), "to", uses[0].Path())
			return proto.E(proto.Busy, "balance", "the disks", "more replicas may have to move")
		}
	}
	return nil
}

// diskUses measures the healthy volumes, and lists them with the emptiest first.
func (s *Store) diskUses() (uses []diskUse) {
	s.refreshHealthy()
	for _, vol := range s.Volumes() {
		if !vol.Is(datadir.Healthy) || vol.IsDecommissioned() {
			continue
		}
		if total, free := vol.Space(); total > 0 {
			uses = append(uses, diskUse{vol, float64(total), float64(total - min(total, free))})
		}
	}
	slices.SortStableFunc(uses, func(a, b diskUse) int { return cmp.Compare(a.share(), b.share()) })
	return uses
}

// evenOut moves replicas until both disks are equally full, or its time is up. It never makes to
// the fuller one, so that nothing moves back.
func (s *Store) evenOut(ctx context.Context, from, to diskUse, rate uint64) (moved int, err error) {
	left := int64(from.used - from.total*(from.used+to.used)/(from.total+to.total))
	next := time.Now()
	end := next.Add(balanceFor)
	for _, item := range from.List(0) {
		if moved > 0 && time.Now().After(end) || !from.Is(datadir.Healthy) || !to.Is(datadir.Healthy) {
			break
		}
		space := (chunkfile.BlocksOf(item.Bytes) + 1) * chunkfile.BlockSize // data and table end in partial blocks
		if space > left {
			continue
		}
		ok, err := s.replicas.Move(ctx, item.Id, from.Volume, to.Volume)
		if ctx.Err() != nil || proto.KindOf(err) == proto.NoSpace {
			return moved, cmp.Or(ctx.Err(), err)
		}
		if !ok { // it is in use, shares its blocks, was deleted, or has been reported as damaged
			continue
		}
		moved, left = moved+1, left-space
		if rate > 0 {
			next = next.Add(time.Duration(float64(item.Bytes) / float64(rate) * float64(time.Second)))
			syncx.SleepUntil(ctx, next)
		}
	}
	return moved, nil
}
