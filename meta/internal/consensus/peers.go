package consensus

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	reportTicks = 20
	linkQueue   = 4 * maxInflight
	// maxWrites bounds what piles up behind a disk that hangs. Raft repeats what is dropped.
	maxWrites = 16 * maxInflight
)

// ErrRemoved is the answer to a former member.
var ErrRemoved = proto.E(proto.Stale, "", "", "this master has been removed from its group")

// Disqualified is the error for a member that must never take part again.
type Disqualified string

func (d Disqualified) Error() string { return string(d) }

// peer is another member, or a sender that has joined after the membership that is known here.
type peer struct {
	link   *Link
	added  time.Time
	heard  time.Time // zero: never
	closed bool      // its connection has ended since
	report *pb.MemberReport

	reported time.Time // when report arrived
	deaf     time.Time // since when its reports say that it does not hear this member; zero: it does
	spoke    bool      // it has sent a Raft message, which a learner does only in answer to one
}

func (p *peer) reachable(now time.Time) bool {
	return !p.heard.IsZero() && !p.closed && now.Sub(p.heard) < unreachableAfter
}

// Link holds what is to be sent to one member. Whatever is lost on the way is sent again.
type Link struct {
	ID      uint64
	Address string

	ctx       context.Context
	cancel    context.CancelFunc
	queue     chan protobuf.Message
	snapshots chan struct{}
}

// Context is canceled when the link is no longer needed.
func (l *Link) Context() context.Context { return l.ctx }

// SnapshotDue fires when the member needs a snapshot. Node.SnapshotSent must follow.
func (l *Link) SnapshotDue() <-chan struct{} { return l.snapshots }

// Next waits for a message.
func (l *Link) Next(ctx context.Context) (*pb.PeerMessage, error) {
	select {
	case m := <-l.queue:
		if report, ok := m.(*pb.MemberReport); ok {
			return &pb.PeerMessage{Message: &pb.PeerMessage_Report{Report: report}}, nil
		}
		return wrap(m)
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func wrap(m protobuf.Message) (*pb.PeerMessage, error) {
	data, err := protobuf.Marshal(m)
	return &pb.PeerMessage{Message: &pb.PeerMessage_Raft{Raft: data}}, err
}

func (l *Link) put(m protobuf.Message) {
	select {
	case l.queue <- m:
	default:
	}
}

// Links returns the current links.
func (n *Node) Links() (links []*Link) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, p := range n.peers {
		links = append(links, p.link)
	}
	return links
}

// Unreachable reports that a link's connection has failed, and drops what it holds.
func (n *Node) Unreachable(l *Link) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for range len(l.queue) {
		select {
		case <-l.queue:
		default:
		}
	}
	n.raft.ReportUnreachable(l.ID)
	n.advance(false)
}

func (n *Node) addPeer(id uint64, address string) *peer {
	link := &Link{ID: id, Address: address, queue: make(chan protobuf.Message, linkQueue), snapshots: make(chan struct{}, 1)}
	link.ctx, link.cancel = context.WithCancel(context.Background())
	n.peers[id] = &peer{link: link, added: n.cfg.Now()}
	n.broadcast()
	return n.peers[id]
}

func (n *Node) dropPeer(id uint64) {
	n.peers[id].link.cancel()
	delete(n.peers, id)
}

func (n *Node) setMembers(m Membership) {
	m = n.cfg.Renumbering.Apply(m)
	promoted := map[uint64]uint64{}
	for _, id := range m.Voters() {
		promoted[id] = n.promoted[id]
		if before, _ := n.members.Find(id); before.Learner {
			promoted[id] = m.Index
		}
	}
	n.members, n.promoted = m, promoted
	for id, p := range n.peers {
		if member, ok := m.Find(id); !ok || member.Address != p.link.Address {
			n.dropPeer(id)
		}
	}
	for _, member := range m.Members {
		if member.ID != n.cfg.Self && n.peers[member.ID] == nil {
			n.addPeer(member.ID, member.Address)
		}
	}
	n.resetLease()
	n.report(func(*pb.MemberReport) {})
	n.broadcast()
}

func (n *Node) send(m *raftpb.Message) {
	p := n.peers[m.GetTo()]
	if p == nil {
		return
	}
	if m.GetType() == raftpb.MsgSnap {
		syncx.Notify(p.link.snapshots)
		return
	}
	if t := n.tenure; m.GetType() == raftpb.MsgTimeoutNow && t != nil && t.giveUp != 0 && !n.cfg.Now().Before(t.notBefore) {
		m.Context = []byte(released)
	}
	if m.GetType() == raftpb.MsgApp {
		m.Context = n.evidence(m)
	}
	p.link.put(m)
}

// report updates this member's report and sends it to all others.
func (n *Node) report(update func(*pb.MemberReport)) {
	n.own = protobuf.CloneOf(n.own)
	n.own.Applied, n.own.MembershipIndex = n.applied, n.members.Index
	n.own.Position = &pb.LogPosition{Epoch: n.position.epoch, Index: n.position.index}
	n.own.UnixMs = time.Now().UnixMilli()
	n.own.SyncUs, n.own.Unreachable = uint64(n.sync.Microseconds()), nil
	for _, id := range n.members.Voters() {
		if p := n.peers[id]; p != nil && !p.reachable(n.cfg.Now()) {
			n.own.Unreachable = append(n.own.Unreachable, id)
		}
	}
	n.reportFlapping()
	update(n.own)
	for _, p := range n.peers {
		p.link.put(n.own)
	}
}

// ReportFault shows a fault at once, also in a group of one, which has no Tick.
func (n *Node) ReportFault(fault string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.report(func(r *pb.MemberReport) { r.Fault = fault })
}

// SetWebAddress tells the other members where this one serves its web page.
func (n *Node) SetWebAddress(address string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.report(func(r *pb.MemberReport) { r.WebAddress = address })
}

// SetHardware tells the other members what this one's directory is stored on.
func (n *Node) SetHardware(hardware *pb.Hardware) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.report(func(r *pb.MemberReport) { r.Hardware = hardware })
}

// SetMemory says in this member's next reports how many bytes its process may use.
func (n *Node) SetMemory(bytes int64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.report(func(r *pb.MemberReport) { r.MemoryBytes = bytes })
}

// Receive takes a message from the member that sent hello. An error ends their stream: ErrRemoved
// concerns the sender, and a Disqualified this member.
func (n *Node) Receive(hello *pb.PeerHello, message *pb.PeerMessage) error {
	if report := message.GetReport(); report != nil {
		return n.receiveReport(hello.From, report)
	}
	m, err := n.decode(hello, message)
	if err != nil {
		return err
	}
	switch m.GetType() {
	case raftpb.MsgApp, raftpb.MsgAppResp, raftpb.MsgHeartbeat, raftpb.MsgHeartbeatResp, raftpb.MsgTimeoutNow,
		raftpb.MsgVote, raftpb.MsgVoteResp, raftpb.MsgPreVote, raftpb.MsgPreVoteResp:
	default:
		return proto.E(proto.Malformed, "", "", fmt.Sprintf("unexpected Raft message %v", m.GetType()))
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if !n.hear(hello) || len(n.writes) >= maxWrites && m.GetType() != raftpb.MsgHeartbeat {
		return nil
	}
	switch m.GetType() {
	case raftpb.MsgHeartbeat:
		// A heartbeat names only records that this member has acknowledged.
		if m.GetCommit() > n.last && m.GetTerm() >= n.raft.BasicStatus().GetTerm() {
			return Disqualified(fmt.Sprintf("its directory is an older copy: the log ends at record %d, but it has acknowledged record %d", n.last, m.GetCommit()))
		}
	case raftpb.MsgApp:
		if n.refuses(m) {
			return nil
		}
	case raftpb.MsgTimeoutNow:
		if m.GetTerm() >= n.raft.BasicStatus().GetTerm() {
			n.unplanned = false
		}
		if string(m.Context) == released {
			n.releasedTerm = max(n.releasedTerm, m.GetTerm())
		}
	}
	if hello.From == n.leader && (m.GetType() == raftpb.MsgHeartbeat || m.GetType() == raftpb.MsgApp) {
		n.silence.ticks = 0
	}
	_ = n.raft.Step(m) // refuses only responses from a member that it does not know
	n.advance(m.GetType() != raftpb.MsgAppResp || m.GetReject())
	return nil
}

func (n *Node) decode(hello *pb.PeerHello, message *pb.PeerMessage) (*raftpb.Message, error) {
	m := &raftpb.Message{}
	err := protobuf.Unmarshal(message.GetRaft(), m)
	if m.GetFrom() != hello.From || m.GetTo() != n.cfg.Self || !ValidID(hello.From) || hello.From == n.cfg.Self || m.GetTerm() == 0 {
		err = errors.New("it has the wrong sender or receiver, or no term")
	}
	for i, e := range m.Entries {
		if e.GetIndex() != m.GetIndex()+1+uint64(i) || e.GetTerm() == 0 || e.GetTerm() > m.GetTerm() || recordOf(e).Check() != nil {
			err = errRecord
		}
	}
	if err != nil {
		return nil, &proto.Error{Kind: proto.Malformed, Op: "decode a Raft message", Err: err}
	}
	return m, nil
}

// hear notes a sign of life, and reports whether the sender can be answered.
func (n *Node) hear(hello *pb.PeerHello) bool {
	p := n.peers[hello.From]
	switch {
	case n.stopped || p == nil && len(n.peers) >= 2*MaxMembers:
		return false
	case p == nil:
		p = n.addPeer(hello.From, hello.Address)
	}
	p.heard, p.closed, p.spoke = n.cfg.Now(), false, true
	n.endSilence(hello.From)
	return true
}

func (n *Node) receiveReport(from uint64, report *pb.MemberReport) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	_, member := n.members.Find(from)
	switch p := n.peers[from]; {
	case !member && report.MembershipIndex <= n.members.Index:
		if !n.view().Settled() { // others may still need its vote
			return nil
		}
		if p != nil {
			n.dropPeer(from)
		}
		return ErrRemoved
	case p != nil:
		if p.closed || report.RefusedTerm != p.report.GetRefusedTerm() || report.Position.GetEpoch() != p.report.GetPosition().GetEpoch() {
			n.broadcast()
		}
		p.heard, p.closed, p.report = n.cfg.Now(), false, report
		p.reported = p.heard
		n.endSilence(from)
		for term, ms := range report.ElectionAgesMs {
			n.noteElection(term, time.Duration(ms)*time.Millisecond)
		}
		if !slices.Contains(report.Unreachable, n.cfg.Self) {
			p.deaf = time.Time{}
		} else if p.deaf.IsZero() {
			p.deaf = p.heard
		}
		if report.AsksToLead && n.handOverTo(from) {
			event.HandingOver(n.cfg.Logger, slog.LevelInfo, "an operator asked for it", p.link.Address)
		}
	}
	n.trim()
	return n.compareHashes()
}

// Audited takes the hash of this member's state after an Audit record. The error is a Disqualified.
func (n *Node) Audited(index, hash uint64) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.report(func(r *pb.MemberReport) { r.AuditIndex, r.AuditHash = index, hash })
	return n.compareHashes()
}

// compareHashes disqualifies this member if a majority of the voters agrees on another hash.
func (n *Node) compareHashes() error {
	voters, counts := n.members.Voters(), map[uint64]int{}
	for _, id := range voters {
		if p := n.peers[id]; p != nil && differs(n.own, p.report) {
			if counts[p.report.AuditHash]++; 2*counts[p.report.AuditHash] > len(voters) {
				return Disqualified(fmt.Sprintf("its state after record %d differs from that of the majority", n.own.AuditIndex))
			}
		}
	}
	return nil
}

func differs(a, b *pb.MemberReport) bool {
	return a.GetAuditIndex() != 0 && a.GetAuditIndex() == b.GetAuditIndex() && a.GetAuditHash() != b.GetAuditHash()
}

// Snapshot describes a copy of the state.
type Snapshot struct {
	Index, Term uint64 // of the last record applied
	Membership  Membership

	message *raftpb.Message // that brought it
}

func snapshotOf(s *raftpb.Snapshot) *Snapshot {
	members, _ := DecodeMembership(s.Data) // DecodeSnapshot has checked it
	return &Snapshot{Index: s.GetMetadata().GetIndex(), Term: s.GetMetadata().GetTerm(), Membership: members}
}

// AnnounceSnapshot returns the message that precedes a snapshot's content.
func (n *Node) AnnounceSnapshot(l *Link, s Snapshot) (*pb.PeerMessage, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.tenure == nil {
		return nil, proto.E(proto.Unavailable, "", "", "this master no longer leads")
	}
	if n.staleTerm == n.tenure.term {
		return nil, proto.E(proto.Unavailable, "", "", "this master's log is stale")
	}
	return wrap(&raftpb.Message{
		Type: raftpb.MsgSnap.Enum(), From: new(n.cfg.Self), To: new(l.ID), Term: new(n.tenure.term),
		Snapshot: &raftpb.Snapshot{
			Data: s.Membership.Encode(nil), Metadata: &raftpb.SnapshotMetadata{Index: &s.Index, Term: &s.Term},
		},
	})
}

// SnapshotSent reports the end of the attempt that Link.SnapshotDue asked for.
func (n *Node) SnapshotSent(l *Link, ok bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	status := raft.SnapshotFailure
	if ok {
		status = raft.SnapshotFinish
	}
	n.raft.ReportSnapshot(l.ID, status)
	n.advance(true)
}

// DecodeSnapshot reads the message of AnnounceSnapshot.
func (n *Node) DecodeSnapshot(hello *pb.PeerHello, message *pb.PeerMessage) (*Snapshot, error) {
	m, err := n.decode(hello, message)
	if err != nil {
		return nil, err
	}
	members, err := DecodeMembership(m.GetSnapshot().GetData())
	meta := m.GetSnapshot().GetMetadata()
	if err != nil || m.GetType() != raftpb.MsgSnap || meta.GetTerm() == 0 || meta.GetTerm() > m.GetTerm() || meta.GetIndex() < max(1, members.Index) {
		return nil, proto.E(proto.Malformed, "", "", "invalid description of a snapshot")
	}
	meta.ConfState = members.confState()
	s := snapshotOf(m.Snapshot)
	s.message = m
	return s, nil
}

// OfferSnapshot passes Raft a snapshot whose content is on disk. If it is needed, the result is
// true and a later Write names it.
func (n *Node) OfferSnapshot(hello *pb.PeerHello, s *Snapshot) (needed bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !n.hear(hello) || s.Membership.Index < n.members.Index {
		return false
	}
	before := len(n.writes)
	_ = n.raft.Step(s.message) // a snapshot is never refused with an error
	n.advance(false)
	for _, m := range n.writes[before:] {
		needed = needed || m.Snapshot != nil
	}
	return needed
}
