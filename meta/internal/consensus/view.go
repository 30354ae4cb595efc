package consensus

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"

	"github.com/distrifs/distrifs/proto/pb"
)

const (
	// CaughtUp is the most records that a member may lack when it gets a vote or the leadership.
	CaughtUp = 1024
	// unreachableAfter spans two reports.
	unreachableAfter = 5 * reportTicks * TickEvery / 2
)

// View is the group as one member sees it.
type View struct {
	Self, Leader uint64 // Leader is 0 if none is known
	Membership   Membership
	Members      []MemberState // in the order of Membership
	Refuser      string        // the address of a member that has committed records which this term's leader lacks

	Elections       int           // within proto.ElectionWindow, without those that operators asked for
	ElectionTimeout time.Duration // the shortest silence that ends a leadership
}

// MemberState is what is known of a member.
type MemberState struct {
	Member
	Silence   time.Duration // since it was last heard from, or else since it has been known here
	Reachable bool
	Deaf      bool             // it is heard, but is not reached at its address
	Match     uint64           // its last durable record, as far as is known
	Lag       uint64           // committed records that it lacks
	Report    *pb.MemberReport // nil before its first one; must not be modified
	ReportAge time.Duration
	Differs   bool // its latest state hash is not this member's
	// Joining is set for a learner, and for a new voter until every working voter has stored its
	// promotion. If the leader is lost before that, they do not count its vote.
	Joining bool
}

// View describes the group.
func (n *Node) View() View {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.view()
}

func (n *Node) view() View {
	v := View{Self: n.cfg.Self, Leader: n.leader, Membership: n.members, Elections: len(n.elections), ElectionTimeout: n.timeout()}
	matches, newest, now := map[uint64]uint64{}, n.raft.BasicStatus().GetCommit(), n.cfg.Now()
	if n.tenure != nil {
		n.raft.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) { matches[id] = p.Match })
	}
	for _, member := range n.members.Members {
		m := MemberState{Member: member, Silence: now.Sub(n.started)}
		if p := n.peers[member.ID]; member.ID == n.cfg.Self {
			m.Silence, m.Reachable, m.Report, m.Match = 0, true, n.own, n.tail.last()
		} else if p != nil && !p.heard.IsZero() {
			m.Silence, m.Report, m.Differs = now.Sub(p.heard), p.report, differs(n.own, p.report)
			m.Reachable, m.Match = p.reachable(now), max(matches[member.ID], p.report.GetApplied())
			m.ReportAge = now.Sub(p.reported)
			// Its reports arrive even if its address is wrong.
			m.Deaf = m.Reachable && !p.deaf.IsZero() && p.reported.Sub(p.deaf) > unreachableAfter
			if m.Deaf || member.Learner && n.tenure != nil && !p.spoke {
				m.Reachable = false
			}
		} else if p != nil {
			m.Silence = now.Sub(p.added)
		}
		if refused := m.Report.GetRefusedTerm(); refused != 0 && refused == n.raft.BasicStatus().GetTerm() {
			v.Refuser = m.Address
		}
		newest = max(newest, m.Report.GetApplied())
		v.Members = append(v.Members, m)
	}
	for i, m := range v.Members {
		v.Members[i].Joining = m.Learner || !v.stored(n.promoted[m.ID])
		if m.ID != v.Leader || m.ID == v.Self {
			v.Members[i].Lag = newest - min(newest, m.Match)
		}
	}
	return v
}

// Find returns the state of a member, or the zero value.
func (v View) Find(id uint64) MemberState {
	for _, m := range v.Members {
		if m.ID == id {
			return m
		}
	}
	return MemberState{}
}

// WhyNotServing explains to users why this member does not take calls.
func (v View) WhyNotServing() string {
	switch {
	case v.Leader == v.Self && v.Refuser != "":
		return fmt.Sprintf("the masters at %s and %s have different committed records, because one was started with an older copy of its directory: "+
			"stop all masters, and use 'distrifs restore' on the directory whose changes you want to keep", v.Find(v.Self).Address, v.Refuser)
	case v.Leader == v.Self:
		return "this master is taking over or giving up the leadership"
	case v.Leader != raft.None:
		return fmt.Sprintf("this master is not the leader; %s is", v.Find(v.Leader).Address)
	}
	var missing []string
	voters := 0
	for _, m := range v.Members {
		if m.Learner {
			continue
		}
		if voters++; !m.Reachable {
			missing = append(missing, m.Address)
		} else if fault := m.Report.GetFault(); fault != "" {
			missing = append(missing, fmt.Sprintf("%s (%s)", m.Address, fault))
		}
	}
	if present := voters - len(missing); 2*present <= voters {
		return fmt.Sprintf("no quorum: %d of %d masters are available and a majority of %d is needed; missing: %s",
			present, voters, voters/2+1, strings.Join(missing, ", "))
	}
	return "the masters are electing a leader"
}

// Settled reports whether every working voter has stored the membership. Until then, the loss of the
// leader would leave some of them counting a removed member towards their quorum.
func (v View) Settled() bool { return v.stored(v.Membership.Index) }

// stored reports whether every working voter has stored the membership change at index.
func (v View) stored(index uint64) bool {
	return !slices.ContainsFunc(v.Members, func(m MemberState) bool {
		return !m.Learner && m.Reachable && m.Report.GetFault() == "" && m.Report.GetMembershipIndex() < index
	})
}
