package replica

import (
	"fmt"
	"maps"
	"slices"

	"github.com/distrifs/distrifs/proto"
)

// A replica on a hung disk may stay locked for ever, so no copy can replace it in the usual way.
// Instead it is displaced: it leaves the map without its lock, and the copy goes to another disk.
// Calls that are stuck on it continue at its old version, like those on a chunkserver that has left
// the chain. Its file stays until the disk responds, and is deleted only for a newer, good replica.
//
// No two files may get the same name. So a displaced replica gets no successor (claim) and no other
// volume (moveTo), and no other file of its chunk is published in its volume (checkName).

// maxSettled bounds the work of one call of SettleDisplaced.
const maxSettled = 1024

// Displace makes way for a copy of version v, if the chunk has an older replica on a hung disk. A
// shard may have the same version, because it never changes. Displace waits for no I/O.
func (s *Set) Displace(id proto.ChunkID, v proto.Version) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.byID.get(id)
	if r == nil || s.claimed[r] {
		return
	}
	last := r.peek()
	older := last.version < v || last.version == v && v.OfShard()
	if !older || last.volume == nil || last.borrowed || !last.volume.IsHanging() || last.volume.displaced[id] != nil {
		return
	}
	s.byID.remove(r)
	last.volume.displaced[id] = r
	s.changes.Note(id, false)
}

// claim keeps a replica from being displaced while it is replaced. Needs r.mu for writing.
func (s *Set) claim(r *Replica) (release func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byID.get(r.id) != r {
		return nil, errDisplaced(r.id)
	}
	s.claimed[r] = true
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.claimed, r)
	}, nil
}

// moveTo sets the volume of a replica that is being created. Needs r.mu for writing.
func (s *Set) moveTo(r *Replica, vol *Volume) error {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.byID.get(r.id) != r {
		return errDisplaced(r.id)
	}
	r.volume = vol
	s.writers.publishVolume(r)
	return nil
}

// checkName refuses to name a file while a displaced replica has that name. Needs r.mu.
func (s *Set) checkName(r *Replica) error {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if other := r.volume.displaced[r.id]; other != nil && other != r {
		return errDisplaced(r.id)
	}
	return nil
}

func errDisplaced(id proto.ChunkID) error {
	return proto.E(proto.Unavailable, "place", fmt.Sprintf("chunk %v", id), "its replica was set aside while its disk was not responding")
}

func (vol *Volume) listDisplaced() []*Replica {
	vol.set.mu.RLock()
	defer vol.set.mu.RUnlock()
	return slices.Collect(maps.Values(vol.displaced))
}

// SettleDisplaced deletes displaced replicas that a copy has superseded, and puts the others back
// into service. It leaves those that are locked to a later call, and all while the disk hangs.
func (vol *Volume) SettleDisplaced() {
	if vol.IsHanging() || vol.IsRetired() {
		return
	}
	list := vol.listDisplaced()
	for _, r := range list[:min(len(list), maxSettled)] {
		if r.tryWlock() {
			vol.set.settle(r)
			r.wunlock()
		}
	}
}

// settle needs r.mu for writing.
func (s *Set) settle(r *Replica) {
	if r.state != present {
		return
	}
	defer s.changes.Note(r.id, false)
	if s.restore(r) {
		return
	}
	current := s.Find(r.id)
	if current == nil || !current.tryWlock() { // its disk may hang now
		return
	}
	good, _ := current.supersedesLocked(current.version)
	if good = good && current.version > r.version; good {
		r.removeFor(current)
		s.drop(r)
	}
	if current.wunlock(); good {
		return
	}
	if decided, _ := s.resolveDuplicate(r); decided && r.state == gone { // otherwise the next call tries again
		s.drop(r)
	}
}

// restore returns a displaced replica to the map, unless its chunk has another.
func (s *Set) restore(r *Replica) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byID.get(r.id) != nil {
		return false
	}
	s.byID.put(r)
	undisplace(r)
	return true
}

// undisplace needs Set.mu and r.mu for writing.
func undisplace(r *Replica) {
	if r.volume != nil && r.volume.displaced[r.id] == r {
		delete(r.volume.displaced, r.id)
	}
}
