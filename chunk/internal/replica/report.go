package replica

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// State describes a chunk's replica to the master, or returns nil if there is none. It waits for a
// change in progress, unless the disk hangs.
func (s *Set) State(id proto.ChunkID) *pb.ReplicaState {
	if vol := s.VolumeOf(id); vol != nil && vol.IsHanging() {
		return s.LastState(id)
	}
	if r := s.Find(id); r != nil {
		return r.describe()
	}
	return nil
}

// LastState is State as of the last completed change. It waits for no I/O.
func (s *Set) LastState(id proto.ChunkID) *pb.ReplicaState {
	if state := new(pb.ReplicaState); s.peekInto(state, s.Find(id)) {
		return state
	}
	return nil
}

// peekInto describes a replica, or the one that has replaced it, and reports whether there is one.
func (s *Set) peekInto(st *pb.ReplicaState, r *Replica) bool {
	for ; r != nil; r = s.Find(r.id) {
		switch last := r.peek(); last.state {
		case absent:
			return false
		case present:
			r.describeInto(st, last)
			return true
		case gone:
		}
	}
	return false
}

// StateWithin is State for a caller that must not wait for a disk. busy means that the replica
// stayed locked until ctx ended.
func (s *Set) StateWithin(ctx context.Context, id proto.ChunkID) (state *pb.ReplicaState, busy bool) {
	r := s.Find(id)
	if r == nil {
		return nil, false
	}
	if r.mu.TryRLock() {
		defer r.mu.RUnlock()
		return r.describeLocked(), r.successor != nil
	}
	if _, already := s.awaited.LoadOrStore(r, nil); already {
		return nil, true // it has been locked since an earlier heartbeat
	}
	done := make(chan *pb.ReplicaState, 1)
	go func() { // ends when the replica is unlocked; at most one per replica
		state := r.describe()
		s.awaited.Delete(r)
		done <- state
	}()
	select {
	case state = <-done:
		return state, false
	case <-ctx.Done():
		return nil, true
	}
}

// describe returns nil for a replica that has no file yet, or none any more. One with an unreadable
// footer is reported at version 1.
func (r *Replica) describe() *pb.ReplicaState {
	r = r.rlock()
	defer r.mu.RUnlock()
	return r.describeLocked()
}

// describeLocked is describe for a caller that holds mu.
func (r *Replica) describeLocked() *pb.ReplicaState {
	if r.state != present {
		return nil
	}
	state := new(pb.ReplicaState)
	r.describeInto(state, summaryOf(r))
	return state
}

// describeInto needs a summary in state present.
func (r *Replica) describeInto(st *pb.ReplicaState, of summary) {
	st.Chunk, st.Version, st.Length = uint64(r.id), uint64(max(of.version, 1)), uint64(of.length)
	st.Unclean, st.Complete = of.unclean, of.unclean && !of.incomplete
	st.Torn, st.Copied, st.Outdated = of.torn, of.doubt&Copied != 0, of.doubt&Outdated != 0
	st.Unverified = of.doubt&unverified != 0 && !st.Copied && !st.Outdated
	st.Complete = st.Complete && !st.Unverified
	st.Broken, st.Corrupt = of.broken, r.knownBad()
	if of.version != 0 && lostOnlyWrites(r) { // it may be all that is left of the chunk
		st.Corrupt, st.Unclean, st.Complete = false, true, false
	}
	st.Slow, st.Failing = of.volume.Condition().Flags()
}

// appendBucket appends the replicas in one report bucket, in no order.
func (s *Set) appendBucket(list []*Replica, number, buckets uint32) []*Replica {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, r := range s.byID.bucket(number, buckets) {
		list = append(list, r)
	}
	return list
}

// BucketStates describes the replicas in one report bucket, in order of ids.
func (s *Set) BucketStates(number, buckets uint32) []*pb.ReplicaState {
	chosen := s.appendBucket(nil, number, buckets)
	slices.SortFunc(chosen, func(a, b *Replica) int { return cmp.Compare(a.id, b.id) })
	states := make([]*pb.ReplicaState, 0, len(chosen))
	for _, r := range chosen {
		if st := new(pb.ReplicaState); s.peekInto(st, r) {
			states = append(states, st)
		}
	}
	return states
}

// Digests returns the digest of each report bucket, without allocating per replica.
func (s *Set) Digests(buckets uint32) []uint64 {
	digests := make([]uint64, buckets)
	var chosen []*Replica
	var st pb.ReplicaState
	for number := range buckets {
		chosen = s.appendBucket(chosen[:0], number, buckets)
		for _, r := range chosen {
			if s.peekInto(&st, r) {
				flags := proto.FlagsOf(st.Unclean, st.Corrupt, st.Complete, st.Broken).OnDisk(st.Slow, st.Failing)
				if st.Unverified {
					flags |= proto.ReplicaUnverified
				}
				digests[number] += proto.ReplicaDigest(r.id, proto.Version(st.Version), flags.InDoubt(st.Torn, st.Copied, st.Outdated))
			}
		}
	}
	return digests
}

// NewestChunks samples the ids that a stale master is least likely to have issued: the highest
// slot, and the highest generation in each bucket. Files without a valid footer prove nothing.
func (s *Set) NewestChunks() []uint64 {
	s.mu.RLock()
	defer s.mu.RUnlock()
	const sampleBuckets = 1024
	const highestSlot = sampleBuckets // a key that no bucket has
	sample := map[uint32]uint64{}
	for id, r := range s.byID.all() {
		if r.lost.Load() != nil {
			continue
		}
		bucket := proto.BucketOf(id, sampleBuckets)
		sample[bucket] = max(sample[bucket], uint64(id))
		if id.Slot() > proto.ChunkID(sample[highestSlot]).Slot() {
			sample[highestSlot] = uint64(id)
		}
	}
	return slices.Sorted(maps.Values(sample))
}
