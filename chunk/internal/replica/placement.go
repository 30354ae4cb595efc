package replica

import (
	"context"
	"math/bits"
	"slices"
	"time"

	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/proto"
)

// chooseVolume picks the volume for a new replica. It takes one without a free copy slot, whose disk
// may hang, or a slow one only if there is no other.
func (s *Set) chooseVolume() (*Volume, error) {
	for _, acceptable := range []func(vol *Volume) bool{
		func(vol *Volume) bool { return vol.Is(datadir.Healthy) && vol.HasCopySlot() },
		func(vol *Volume) bool { return vol.Is(datadir.Healthy) },
		func(vol *Volume) bool { return vol.Is(datadir.Slow) },
	} {
		if vol := s.nextVolume(acceptable); vol != nil {
			return vol, nil
		}
	}
	if slices.ContainsFunc(s.Volumes(), (*Volume).IsHanging) {
		return nil, proto.E(proto.Unavailable, "place", "a new replica", "a disk is not responding, and every other data directory is full or out of service")
	}
	return nil, proto.E(proto.NoSpace, "place", "a new replica", "every data directory is full or out of service")
}

// nextVolume spreads replicas over the acceptable volumes in proportion to their available space, so
// that all disks work and they fill up together. It returns nil if none has space.
func (s *Set) nextVolume(acceptable func(*Volume) bool) *Volume {
	volumes := s.Volumes()
	weights := make([]uint64, len(volumes))
	var most, total uint64
	for i, vol := range volumes {
		if acceptable(vol) {
			weights[i] = vol.Available()
			most = max(most, weights[i])
		}
	}
	for i := range weights {
		if weights[i] < min(most, uint64(s.identity.Layout())) { // the replica might have to move
			weights[i] = 0
		}
		total += weights[i]
	}
	if total == 0 {
		return nil
	}
	// Multiples of the golden ratio spread evenly but have no period. Taking turns could put every
	// second file, and so all the large ones, on the same disk.
	const golden = 0x9e3779b97f4a7c15
	point, _ := bits.Mul64((s.placements.Add(1)-1)*golden, total)
	i := 0
	for ; point >= weights[i]; i++ {
		point -= weights[i]
	}
	return volumes[i]
}

// copySlotPoll is how often a waiting copy looks for a free slot.
const copySlotPoll = 50 * time.Millisecond

// acquireVolume picks the volume for a copy and acquires one of its copy slots. It polls, because
// the best volume may change while it waits.
func (s *Set) acquireVolume(ctx context.Context, old *Replica) (vol *Volume, release func(), err error) {
	for ctx.Err() == nil {
		if vol, err = s.volumeForCopy(ctx, old); err != nil {
			return nil, nil, err
		}
		poll, cancel := context.WithTimeout(ctx, copySlotPoll)
		release, err = vol.AcquireCopySlot(poll)
		cancel()
		if err == nil {
			return vol, release, nil
		}
	}
	return nil, nil, context.Cause(ctx)
}

// volumeForCopy prefers the volume of the replica to be replaced, so that the rename replaces its
// file, and then that of a relative. If those are slow or short of space, it picks another.
func (s *Set) volumeForCopy(ctx context.Context, old *Replica) (*Volume, error) {
	if old != nil {
		if at := old.Locate(); at.Present && s.suitsCopy(at.Volume) {
			return at.Volume, nil
		}
	}
	for _, id := range relativesOf(ctx) {
		if vol := s.VolumeOf(id); vol != nil && vol.HasReflinks() && s.suitsCopy(vol) {
			return vol, nil
		}
	}
	return s.chooseVolume()
}

// suitsCopy reports whether a volume is healthy, and has space for a whole chunk or as much as any.
func (s *Set) suitsCopy(vol *Volume) bool {
	_, free := vol.Space()
	return vol.Available() > 0 && vol.Is(datadir.Healthy) && (free >= uint64(s.identity.Layout()) || s.volumeWithSpace(vol, free) == nil)
}
