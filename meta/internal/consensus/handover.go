package consensus

import (
	"fmt"
	"log/slog"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/meta/internal/event"
)

const (
	// reviewTicks is how often a leader compares itself with the others.
	reviewTicks = 5
	// outdoneAfter is how long another member must look better. It exceeds the time by which two
	// members can differ in noticing that a client is gone.
	outdoneAfter = 6 * time.Second

	// A member that has handed over for being slow does not do so again for a time that doubles,
	// because the load of leading may be what slows a disk.
	minHoldDown = 30 * time.Second
	maxHoldDown = 30 * time.Minute
)

// holdDown spaces out a repeated action.
type holdDown struct {
	until  time.Time
	length time.Duration
}

func (h *holdDown) begin(now time.Time) {
	if now.Sub(h.until) > maxHoldDown {
		h.length = 0
	}
	h.length = min(max(2*h.length, minHoldDown), maxHoldDown)
	h.until = now.Add(h.length)
}

// HandOver ends the Leadership and asks a voter to take over: the given one, or for 0 the best. It
// returns false, and does nothing, if this member does not lead or no such voter can win.
func (n *Node) HandOver(to uint64) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.handOverTo(to)
}

func (n *Node) handOverTo(to uint64) bool {
	defer n.advance(true)
	return n.beginHandover(n.successor(false, func(m MemberState) bool { return to == raft.None || to == m.ID }))
}

// StepAside is HandOver(0) for a leader with a fault, which needs a majority without itself.
func (n *Node) StepAside(fault string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	defer n.advance(true)
	return n.stepAside(fault)
}

func (n *Node) stepAside(fault string) bool {
	best := n.successor(true, func(MemberState) bool { return true })
	if best != nil {
		event.HandingOver(n.cfg.Logger, slog.LevelWarn, fault, best.Address)
	}
	return n.beginHandover(best)
}

// AskToLead asks the leader, once, to hand over to this member.
func (n *Node) AskToLead() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if leader := n.peers[n.leader]; leader != nil {
		request := protobuf.CloneOf(n.own)
		request.AsksToLead = true
		leader.link.put(request)
	}
}

// yieldToBetter hands over if another member has for some time been in contact with far more clients
// or chunkservers, or if a majority is much faster than this member. Reach comes before speed, and
// neither is traded for a loss of reach, so the leadership cannot circle while conditions last.
func (n *Node) yieldToBetter() bool {
	t, own := n.tenure, audienceOf(n.own)
	why, slow := "clients or chunkservers cannot reach this master", false
	best := n.successor(false, func(m MemberState) bool {
		theirs := audienceOf(m.Report)
		return theirs.exceeds(n.audience) && !own.exceeds(theirs)
	})
	t.cutOff = best != nil
	if best == nil && muchSlower(n.sync, n.view().QuorumSync()) && !n.cfg.Now().Before(n.slowHandover.until) {
		why, slow = fmt.Sprintf("its disk takes %v for a sync", n.sync.Round(time.Millisecond)), true
		best = n.successor(false, func(m MemberState) bool {
			return muchSlower(n.sync, m.Sync()) && !own.exceeds(audienceOf(m.Report))
		})
	}
	switch {
	case best == nil:
		t.outdone = 0
	case t.outdone == 0:
		t.outdone = n.ticks
	case time.Duration(n.ticks-t.outdone)*TickEvery >= outdoneAfter:
		if slow {
			n.slowHandover.begin(n.cfg.Now())
		}
		event.HandingOver(n.cfg.Logger, slog.LevelWarn, why, best.Address)
		return n.beginHandover(best)
	}
	return false
}

// CutOff reports whether this member leads, but will hand over unless more peers reach it soon.
func (n *Node) CutOff() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.tenure != nil && n.tenure.cutOff
}

// successor returns the best voter that is wanted and can win. It returns nil if there is none, if
// this member does not lead, or if it is handing over already.
func (n *Node) successor(faulty bool, wanted func(MemberState) bool) (best *MemberState) {
	if n.tenure == nil || n.tenure.giveUp != 0 {
		return nil
	}
	view := n.view()
	for _, m := range view.Members {
		fit := m.ID != n.cfg.Self && !m.Learner && m.Reachable && m.Silence < electionTicks*TickEvery &&
			m.Report.GetFault() == "" && m.Report.GetMembershipIndex() >= n.members.Index
		// A leader whose disk has stopped together with the others' stays.
		fit = fit && (m.Match == n.last || n.own.Fault == "" && m.Lag <= CaughtUp)
		if fit && wanted(m) && view.canWin(m, faulty) && (best == nil || suitsBetter(m, *best)) {
			best = &m
		}
	}
	return best
}

// beginHandover gives the successor, which may be nil, time to store the rest of the log.
func (n *Node) beginHandover(to *MemberState) bool {
	if to == nil {
		return false
	}
	n.tenure.successor, n.tenure.giveUp = to.ID, n.ticks+electionTicks+uint64(voteSyncs*to.Sync()/TickEvery)
	n.endLeadership()
	n.raft.TransferLeader(to.ID)
	return true
}

func (n *Node) continueHandover() {
	if n.ticks >= n.tenure.giveUp {
		n.abandonHandover()
	} else if n.raft.BasicStatus().LeadTransferee == raft.None { // Raft gives up after one election timeout
		n.raft.TransferLeader(n.tenure.successor)
	}
}

// abandonHandover moves to a new term. The successor may yet act on the promise that this term has
// no lease, so the Leadership cannot resume. Raft steps down for any message of a later term.
func (n *Node) abandonHandover() {
	self := new(n.cfg.Self)
	n.unplanned = false
	_ = n.raft.Step(&raftpb.Message{Type: raftpb.MsgAppResp.Enum(), From: self, To: self, Term: new(n.tenure.term + 1)})
	n.advance(false)
	if n.own.Fault == "" {
		_ = n.raft.Step(&raftpb.Message{Type: raftpb.MsgTimeoutNow.Enum(), From: self, To: self})
	}
}
