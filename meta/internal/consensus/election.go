package consensus

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3"
)

const (
	// faultyPace slows the election timer of a member with a fault, so that a healthy one wins.
	faultyPace = 4
	// voteSyncs is what a vote may wait for: a write that is under way, and its own two.
	voteSyncs = 3
	// maxBackoff bounds the extra time that an election gets after others have failed.
	maxBackoff = 32 * time.Second
)

// election follows the terms since this member last knew a leader.
type election struct {
	term    uint64
	began   time.Time     // of that term; zero if it has had a leader
	backoff time.Duration // extra time for it
}

// tickElection runs the timer of a member that does not lead.
func (n *Node) tickElection() {
	if n.awaitsVotes() || n.own.Fault != "" && n.ticks%faultyPace != 0 {
		return
	}
	n.raft.Tick()
	n.tickOrphan()
}

// awaitsVotes reports whether the election under way may still succeed. A new one would discard the
// votes that are being stored, so on slow disks none would ever end. The wait counts from the start
// of the term: a failed pre-vote begins none, and is repeated at the usual pace.
func (n *Node) awaitsVotes() bool {
	if n.leader != raft.None {
		return false
	}
	e, now := &n.election, n.cfg.Now()
	if term := n.raft.BasicStatus().GetTerm(); term != e.term {
		if !e.began.IsZero() {
			e.backoff = min(max(2*e.backoff, electionTicks*TickEvery), maxBackoff)
		}
		e.term, e.began = term, now
	}
	return n.voting || !e.began.IsZero() && now.Sub(e.began) < e.backoff+voteSyncs*n.view().QuorumSync()
}

// Disconnected reports that a member has closed its connection. If it is the leader, its process
// has probably ended, and the election does not wait for the timeout. Should the leader be alive,
// the other voters refuse the pre-vote.
func (n *Node) Disconnected(id uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if p := n.peers[id]; p != nil {
		p.closed = true
	}
	n.silence.missed = slices.DeleteFunc(n.silence.missed, func(missed uint64) bool { return missed == id })
	if n.stopped || n.leader != id {
		return
	}
	n.orphaned.term, n.orphaned.tick = n.raft.BasicStatus().GetTerm(), n.ticks
	n.orphaned.leader = id
	_ = n.raft.ForgetLeader() // fails only for lease-based reads
	n.advance(false)
}

// tickOrphan lets the voters campaign in turn after Disconnected, so that they do not split the vote.
func (n *Node) tickOrphan() {
	elapsed := n.ticks - n.orphaned.tick
	if n.leader != raft.None || n.orphaned.leader == raft.None || elapsed > electionTicks || n.raft.BasicStatus().GetTerm() != n.orphaned.term {
		return
	}
	voters := n.members.Without(n.orphaned.leader).Voters()
	if rank := slices.Index(voters, n.cfg.Self); rank >= 0 && int(elapsed)%(2*len(voters)) == 2*rank+1 {
		_ = n.raft.Campaign() // a local message is never refused
	}
}
