package replica

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/proto"
)

// A drain moves every replica of a volume to the server's other volumes, also those that a rebalance
// leaves alone: one that is being written, and one that shares blocks with its relatives. Only the
// master knows the relatives, so a drain recognizes them by samples of their checksums. As in
// relatives.go, a wrong guess costs nothing but space.
const (
	samplesPerReplica = 16
	maxSamples        = 1 << 21 // remembered; about 50 MB

	// A drain leaves a disk a share of its size for writers, but no more than so many chunks.
	reserveShare, reserveChunks = 10, 1024
)

// Drainer moves replicas off decommissioned volumes. It is for one goroutine.
type Drainer struct {
	set   *Set
	moved map[uint64]proto.ChunkID // by sample: the last replica with shared blocks that had it
}

// NewDrainer returns a Drainer.
func (s *Set) NewDrainer() *Drainer { return &Drainer{set: s, moved: map[uint64]proto.ChunkID{}} }

// Move moves a replica to another volume. Without force it gives up if the replica is being written;
// with it, requests wait for the copy. NoSpace: no volume can take it.
func (d *Drainer) Move(ctx context.Context, item Item, from *Volume, force bool) (moved bool, err error) {
	s, r := d.set, d.set.Find(item.Id)
	if r == nil {
		return false, nil
	}
	if d.target(from, item.Bytes, nil) == nil { // before the file is opened
		return false, proto.NoSpace
	}
	samples, shares := r.sample(from)
	relatives := d.relatives(samples)
	to := d.target(from, item.Bytes, relatives)
	if to == nil {
		return false, proto.NoSpace
	}
	defer to.Refresh()
	if force {
		moved, err = s.moveBusy(r, from, to)
	} else {
		moved, err = s.move(context.WithValue(ctx, relativesKey{}, relatives), r, from, to, true)
	}
	if moved && shares {
		if len(d.moved) >= maxSamples {
			clear(d.moved)
		}
		for _, sample := range samples {
			d.moved[sample] = item.Id
		}
	}
	return moved, err
}

// room returns how many bytes of from's replicas a volume can take, if it takes any.
func (d *Drainer) room(from, to *Volume) (bytes int64, takes bool) {
	total, free := to.Space()
	kept := uint64(datadir.MinFree)
	if !to.SharesSpaceWith(from.Dir) { // or the move frees as much as it takes
		kept += min(total/reserveShare, reserveChunks*uint64(d.set.identity.Layout()))
	}
	return int64(free) - int64(kept), to.Is(datadir.Healthy) && to.Available() > 0 && free >= kept
}

// HasRoom reports whether the other volumes together can take so many bytes of from's replicas.
func (d *Drainer) HasRoom(from *Volume, bytes int64) bool {
	var counted []*Volume
	for _, vol := range d.set.Volumes() {
		room, takes := d.room(from, vol)
		if !takes || slices.ContainsFunc(counted, func(other *Volume) bool { return other.SharesSpaceWith(vol.Dir) }) {
			continue
		}
		if bytes -= room; bytes <= 0 || vol.SharesSpaceWith(from.Dir) {
			return true
		}
		counted = append(counted, vol)
	}
	return false
}

// target prefers the volume of a relative to the one with the most free space.
func (d *Drainer) target(from *Volume, bytes int64, relatives []proto.ChunkID) (best *Volume) {
	fits := func(vol *Volume) bool {
		room, takes := d.room(from, vol)
		return takes && room >= bytes
	}
	for _, id := range relatives {
		if vol := d.set.VolumeOf(id); vol != nil && vol.HasReflinks() && fits(vol) {
			return vol
		}
	}
	for _, vol := range d.set.Volumes() {
		if fits(vol) && (best == nil || vol.Available() > best.Available()) {
			best = vol
		}
	}
	return best
}

// relatives returns the moved replicas that have the most of some samples.
func (d *Drainer) relatives(samples []uint64) []proto.ChunkID {
	votes := map[proto.ChunkID]int{}
	for _, sample := range samples {
		if id := d.moved[sample]; id != 0 {
			votes[id]++
		}
	}
	ids := slices.Sorted(maps.Keys(votes))
	slices.SortStableFunc(ids, func(a, b proto.ChunkID) int { return votes[b] - votes[a] })
	return ids[:min(len(ids), maxRelatives)]
}

// sample returns the smallest hashes of the replica's blocks with their positions, of which similar
// replicas have many in common (MinHash). It returns none on a disk without reflinks.
func (r *Replica) sample(vol *Volume) (samples []uint64, shares bool) {
	const spread = 0x9e3779b97f4a7c15
	if !vol.HasReflinks() {
		return nil, false
	}
	r.wlock()
	defer r.wunlock()
	if r.volume != vol || !r.movable() || r.open() != nil || !r.mayShare() {
		return nil, false
	}
	for block, entry := range r.table {
		if entry != 0 {
			samples = append(samples, (uint64(block)<<32|uint64(entry))*spread)
		}
	}
	slices.Sort(samples)
	return samples[:min(len(samples), samplesPerReplica)], r.sharesBlocks()
}

// moveBusy moves a replica under its lock, as a write does that finds its disk full.
func (s *Set) moveBusy(r *Replica, from, to *Volume) (moved bool, err error) {
	r.wlock()
	defer r.wunlock()
	if r.volume != from || !r.movable() {
		return false, nil
	}
	if err := r.open(); err != nil {
		return false, err
	}
	reserved, err := r.reservation()
	if err != nil {
		return false, err
	}
	wasDirty := r.flags&chunkfile.FlagWriting != 0
	d, err := s.moveLocked(r, to, reserved)
	if err != nil {
		return false, err
	}
	defer d.wunlock()
	if wasDirty { // the rest of the chain may still lack its last write
		d.lastWrite = time.Now()
		err = d.beginInterval()
	}
	return true, err
}
