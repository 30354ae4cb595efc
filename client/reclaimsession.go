package client

import (
	"maps"
	"slices"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// reclaimedLeases are the exclusive leases that came with Reclaim. Nothing is cached under them, so
// they are not in the lease table. The session keeps them by withholding answers to their recalls,
// and by claiming them after a restart of the master. Guarded by sessions.mu.
type reclaimedLeases struct {
	granted  map[proto.InodeID]bool // false while the request is under way
	withheld []*pb.Returned
}

// resume lists the leases for a Hello. The master then repeats its recalls.
func (r *reclaimedLeases) resume() (exclusive []uint64) {
	r.withheld = nil
	for ino, granted := range r.granted {
		if granted {
			exclusive = append(exclusive, uint64(ino))
		}
	}
	return exclusive
}

// withhold returns the answers to recalls that may be sent now, earlier ones included.
func (s *sessions) withhold(answers []*pb.Returned) (send []*pb.Returned) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.current == nil {
		return answers
	}
	r := &s.current.reclaimed
	answers, r.withheld = append(r.withheld, answers...), nil
	if len(r.granted) == 0 {
		return answers
	}
	for _, answer := range answers {
		later := &pb.Returned{Number: answer.Number, Keep: answer.Keep}
		answer.Inodes = slices.DeleteFunc(answer.Inodes, func(ino uint64) bool {
			_, held := r.granted[proto.InodeID(ino)]
			if held {
				later.Inodes = append(later.Inodes, ino)
			}
			return held
		})
		if len(later.Inodes) > 0 {
			r.withheld = append(r.withheld, later)
		}
		if len(answer.Inodes) > 0 {
			send = append(send, answer)
		}
	}
	return send
}

// beginReclaim precedes a request, because a recall may overtake the reply.
func (s *sessions) beginReclaim(on *session, ino proto.InodeID) (ticket uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if on.reclaimed.granted == nil {
		on.reclaimed.granted = map[proto.InodeID]bool{}
	}
	if ino != 0 {
		on.reclaimed.granted[ino] = false
	}
	return s.hellos
}

// endReclaim records a grant. It returns false if a Hello that lacks it was sent meanwhile.
func (s *sessions) endReclaim(on *session, ino proto.InodeID, open bool, ticket uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.current != on || s.hellos != ticket {
		return false
	}
	if ino != 0 {
		on.reclaimed.granted[ino] = true
	}
	if open {
		s.opens[ino] = 1
	}
	return true
}

func (s *sessions) reclaimedBy(on *session) []proto.InodeID {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Keys(on.reclaimed.granted))
}

// releaseReclaimed lets recalls of the inodes be answered.
func (s *sessions) releaseReclaimed(on *session, inodes ...proto.InodeID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, ino := range inodes {
		delete(on.reclaimed.granted, ino)
	}
	s.sendReturned()
}

// expiredSince lists the sessions that expired during the recovery of e.
func (s *sessions) expiredSince(e *expiry) (ids []uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, later := range s.expiries {
		if later != e {
			ids = append(ids, uint64(later.session))
		}
	}
	return ids
}

// whileCurrent runs fn unless the session has expired, which it cannot do meanwhile.
func (s *sessions) whileCurrent(on *session, fn func()) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.current == on {
		fn()
	}
	return s.current == on
}

// recovered removes settled expiries and returns the next. Without one, calls go on.
func (s *sessions) recovered(count int) *expiry {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.announce()
	if s.expiries = slices.Delete(s.expiries, 0, count); len(s.expiries) == 0 {
		return nil
	}
	return s.expiries[0]
}
