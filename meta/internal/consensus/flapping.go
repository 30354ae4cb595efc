package consensus

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	usualTimeout = electionTicks * TickEvery
	// maxTimeout lets a silent leader be replaced before clients' leases and chunkservers' run out.
	maxTimeout = 4 * time.Second
	// flappingPauses within proto.ElectionWindow lengthen the timeout.
	flappingPauses = 3
	// maxRemembered bounds the pauses and the elections that a member remembers.
	maxRemembered = 64
	// adoptFor is how long another member's timeout is used without a new report.
	adoptFor = time.Minute
)

// silence follows the contact that keeps an election away: a follower's with its leader, and a
// leader's with a majority. It counts ticks, so that a member blames nobody for its own pause.
type silence struct {
	ticks  uint64   // since the last contact
	missed []uint64 // the members whose silence has outlasted the usual timeout
	since  uint64   // the tick at which that began
	pauses []pause  // oldest first
}

// pause is a silence that outlasted the usual timeout, but that maxTimeout would have covered. A
// member that has died or stays away makes none, because waiting longer for it would gain nothing.
type pause struct {
	ended  time.Time
	length time.Duration
}

// waitsLonger counts a tick, and reports whether Raft must miss it. That lengthens Raft's timeouts:
// a follower neither campaigns nor votes, and a leader does not step down.
func (n *Node) waitsLonger() bool {
	s := &n.silence
	if n.leader == raft.None || n.tenure != nil && (n.tenure.leadership == nil || n.soleVoter()) {
		s.ticks = 0
		return false
	}
	if s.ticks++; s.ticks == electionTicks {
		s.missed, s.since = nil, n.ticks-s.ticks
		for _, id := range n.members.Voters() {
			if p := n.peers[id]; p != nil && !p.closed && (id == n.leader || n.tenure != nil && n.cfg.Now().Sub(p.heard) > usualTimeout/2) {
				s.missed = append(s.missed, id)
			}
		}
	}
	return s.ticks > heartbeatTicks && time.Duration(s.ticks-heartbeatTicks)*TickEvery <= n.timeout()-usualTimeout
}

// endSilence notes a pause if the member was missed. It may have been replaced meanwhile.
func (n *Node) endSilence(id uint64) {
	s := &n.silence
	if !slices.Contains(s.missed, id) {
		return
	}
	s.missed = nil
	if length := time.Duration(n.ticks-s.since) * TickEvery; length < maxTimeout {
		s.pauses = append(s.pauses[max(0, len(s.pauses)+1-maxRemembered):], pause{n.cfg.Now(), length})
		n.report(func(*pb.MemberReport) {})
	}
}

// timeout is the longest election timeout that any member has found necessary.
func (n *Node) timeout() time.Duration {
	ms := n.own.ElectionTimeoutMs
	for _, p := range n.peers {
		if n.cfg.Now().Sub(p.reported) < adoptFor {
			ms = max(ms, p.report.GetElectionTimeoutMs())
		}
	}
	return min(max(time.Duration(ms)*time.Millisecond, usualTimeout), maxTimeout)
}

// noteElection counts an election that no operator has asked for. Only one member can tell that,
// and it may be the next to die, so all members pass on what they know.
func (n *Node) noteElection(term uint64, age time.Duration) {
	if _, known := n.elections[term]; !known && age < proto.ElectionWindow && len(n.elections) < maxRemembered {
		n.elections[term] = n.cfg.Now().Add(-age)
	}
}

// reportFlapping forgets what is old, and puts the rest into this member's new report.
func (n *Node) reportFlapping() {
	now, s := n.cfg.Now(), &n.silence
	n.own.ElectionAgesMs = map[uint64]uint32{}
	for term, at := range n.elections {
		if age := now.Sub(at); age < proto.ElectionWindow {
			n.own.ElectionAgesMs[term] = uint32(age.Milliseconds())
		} else {
			delete(n.elections, term)
		}
	}

	s.pauses = slices.DeleteFunc(s.pauses, func(p pause) bool { return now.Sub(p.ended) >= proto.ElectionWindow })
	var timeout time.Duration
	if len(s.pauses) >= flappingPauses {
		for _, p := range s.pauses {
			timeout = max(timeout, min(2*p.length, maxTimeout))
		}
	}
	switch before := n.own.ElectionTimeoutMs; {
	case before == 0 && timeout != 0:
		n.cfg.Logger.Warn("the masters keep losing contact for a moment, and now wait longer before an election")
	case before != 0 && timeout == 0:
		n.cfg.Logger.Info("the masters have kept in contact, and need no longer election timeout any more")
	}
	n.own.ElectionTimeoutMs = uint32(timeout.Milliseconds())
}
