package consensus

import (
	"log/slog"
	"slices"
	"sync"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	// TickEvery is the interval at which Tick must be called.
	TickEvery = 50 * time.Millisecond
	// DefaultRetention is how much memory holds applied records for members that lag.
	DefaultRetention = 64 << 20

	electionTicks  = 10 // Raft waits between once and twice as long
	heartbeatTicks = 5  // lease rounds are heartbeats too, and more frequent
	maxMessage     = 1 << 20
	maxInflight    = 256
)

// Config is what a member has recovered from its disk, and its dependencies.
type Config struct {
	Self       uint64
	Membership Membership
	Term, Vote uint64
	Applied    uint64 // known to be committed
	Tail       *Tail  // holds at least the records after Applied; the Node takes it over
	// Alone means that the group has never had a second member. Its whole log is then applied, and
	// it logs nothing but the proposals that it is given.
	Alone bool
	// Renumbering applies to Membership and to all later ones, which may have been logged before it.
	Renumbering Renumbering

	Version            string
	Now                func() time.Time // must count suspended time
	Logger             *slog.Logger
	WriteDue, ApplyDue chan<- struct{} // of capacity one: TakeWrite or TakeCommitted has work
}

// Node is one member's share of the agreement. It is safe for concurrent use.
type Node struct {
	cfg     Config
	started time.Time

	mu      sync.Mutex
	raft    *raft.RawNode
	tail    *Tail
	stopped bool
	changed chan struct{} // see Changed
	ticks   uint64

	members    Membership
	promoted   map[uint64]uint64 // by member, the change that gave it a vote, if this node saw that
	term, vote uint64            // as last given out to be stored
	voting     bool              // they are being stored
	last       uint64            // index of the newest record, durable or not
	applied    uint64
	retention  int64
	writes     []*raftpb.Message
	committed  []*raftpb.Message
	polled     bool // see SetPolled
	blank      bool // writes holds an Empty record that the first proposal replaces

	leader       uint64
	tenure       *tenure                             // nil unless Raft has made this member the leader
	releasedTerm uint64                              // a term whose leader has told this member that it gave up its lease
	staleTerm    uint64                              // see MarkStale
	heldTerm     uint64                              // the last whose leader was kept from overwriting this member's log
	orphaned     struct{ leader, term, tick uint64 } // of the last call of Disconnected
	election     election
	slowHandover holdDown
	silence      silence
	elections    map[uint64]time.Time // by term; see noteElection
	unplanned    bool                 // an election now would replace a leader that did not hand over

	position struct{ epoch, index uint64 } // see SetPosition
	sync     time.Duration                 // see SetSync
	audience Audience                      // see SetAudience

	own   *pb.MemberReport // replaced, never modified
	peers map[uint64]*peer
}

// New returns a Node. The only voter of a group campaigns at once; if it is Alone, it has a
// Leadership when New returns.
func New(cfg Config) (*Node, error) {
	n := &Node{
		cfg: cfg, started: cfg.Now(), tail: cfg.Tail, changed: make(chan struct{}),
		term: cfg.Term, vote: cfg.Vote, last: cfg.Tail.last(), applied: cfg.Applied, retention: DefaultRetention,
		election: election{term: cfg.Term}, elections: map[uint64]time.Time{},
		own: &pb.MemberReport{Version: cfg.Version, Levels: proto.SupportedLevels().Wire()}, peers: map[uint64]*peer{},
	}
	term := cfg.Term
	if cfg.Alone {
		term-- // nobody else has seen its term, so it may win the same one again
	}
	// Raft must not campaign with a membership that is two changes old, whose majorities need not
	// overlap with the newest one's. The commit index is not stored with every record, but a change
	// is proposed only after the one before it is committed.
	commit := max(cfg.Applied, cfg.Tail.changeBeforeLast())
	var err error
	n.raft, err = raft.NewRawNode(&raft.Config{
		ID: cfg.Self, ElectionTick: electionTicks, HeartbeatTick: heartbeatTicks, Applied: cfg.Applied,
		Storage: storage{n.tail, &raftpb.HardState{Term: &term, Vote: &cfg.Vote, Commit: &commit}, cfg.Membership.confState()},
		Logger:  raftLogger{cfg.Logger}, AsyncStorageWrites: true,
		MaxSizePerMsg: maxMessage, MaxCommittedSizePerReady: 16 * maxMessage,
		MaxInflightMsgs: maxInflight, MaxInflightBytes: 16 * maxMessage,
		CheckQuorum: true, PreVote: true, DisableProposalForwarding: true, StepDownOnRemoval: true,
	})
	if err != nil {
		return nil, err
	}
	n.setMembers(cfg.Membership)
	if n.soleVoter() {
		err = n.raft.Campaign()
		n.advance(false)
	}
	if cfg.Alone {
		n.leadAlone()
	}
	return n, err
}

// leadAlone completes the election without the disk. The first release cannot read an Empty record,
// so the first proposal takes its place. That is safe because no other member will compare it.
func (n *Node) leadAlone() {
	for n.tenure == nil {
		n.Written(n.TakeWrite())
	}
	n.blank, n.tenure.first, n.tenure.notBefore = true, n.applied, n.started
	n.checkTenure()
}

func (n *Node) soleVoter() bool {
	voters := n.members.Voters()
	return len(voters) == 1 && voters[0] == n.cfg.Self
}

// Stop ends the Leadership and the links, and makes the node deaf. Committed records can still be
// taken.
func (n *Node) Stop() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.stopped, n.leader = true, raft.None
	n.endTenure()
	for id := range n.peers {
		n.dropPeer(id)
	}
	n.broadcast()
}

// Changed returns a channel that is closed at the next change of the leader, the Leadership, the
// membership, the links, View.Refuser or the epoch that a member reports.
func (n *Node) Changed() <-chan struct{} {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.changed
}

func (n *Node) broadcast() {
	close(n.changed)
	n.changed = make(chan struct{})
}

// Tick advances the timers. fault says why this member should not lead, or is empty.
func (n *Node) Tick(fault string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.stopped {
		return
	}
	n.ticks++
	if n.heldTerm != 0 && n.heldTerm >= n.raft.BasicStatus().GetTerm() {
		fault = refusalFault
	}
	if n.ticks%reportTicks == 1 || fault != n.own.Fault {
		n.report(func(r *pb.MemberReport) { r.Fault = fault })
	}
	if waits := n.waitsLonger(); n.tenure != nil {
		if !waits {
			n.raft.Tick()
			n.advance(false)
		}
		n.tickTenure()
	} else if !waits {
		n.tickElection()
	}
	n.advance(false)
	n.finishRemoval()
}

// finishRemoval commits a logged Change that leaves this member as the only voter of two. The other
// may have applied it and stopped for good before this one learned of the commit, and then no leader
// could ever be elected. This is safe because every quorum of the two includes this member, so no
// leader can be elected without the record.
func (n *Node) finishRemoval() {
	if n.leader != raft.None || len(n.members.Voters()) != 2 {
		return
	}
	change, logged := n.tail.changeAfter(max(n.applied, n.members.Index))
	status := n.raft.BasicStatus()
	if logged && change.Index > status.GetCommit() && slices.Equal(change.Membership().Voters(), []uint64{n.cfg.Self}) {
		_ = n.raft.Step(&raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), Term: new(status.GetTerm()), Commit: &change.Index})
		n.advance(false)
	}
}

// advance takes Raft's output. It follows every call that gives Raft input.
//
// Raft tells followers of each commit with an append of no records, which would double the
// messages. The next heartbeat tells them too, so such appends are sent only when probing.
func (n *Node) advance(probing bool) {
	for !n.stopped && n.raft.HasReady() {
		ready := n.raft.Ready()
		if !raft.IsEmptySnap(ready.Snapshot) {
			n.last = ready.Snapshot.GetMetadata().GetIndex()
			n.setMembers(snapshotOf(ready.Snapshot).Membership)
		}
		if count := len(ready.Entries); count > 0 {
			n.last = ready.Entries[count-1].GetIndex()
		}
		if ready.SoftState != nil {
			n.setLeader(ready.Lead)
		}
		for _, round := range ready.ReadStates {
			n.finishRound(round.RequestCtx)
		}
		for _, m := range ready.Messages {
			switch {
			case m.GetTo() == raft.LocalAppendThread:
				if !n.onlyCommits(m) {
					n.writes = append(n.writes, m)
					n.signal(n.cfg.WriteDue)
				}
			case m.GetTo() == raft.LocalApplyThread:
				n.committed = append(n.committed, m)
				n.signal(n.cfg.ApplyDue)
			case probing || m.GetType() != raftpb.MsgApp || len(m.Entries) > 0:
				n.send(m)
			}
		}
	}
}

// onlyCommits reports whether a write has nothing but a new commit index, which is not stored.
func (n *Node) onlyCommits(m *raftpb.Message) bool {
	return len(m.Entries) == 0 && m.Snapshot == nil && len(m.Responses) == 0 && m.GetTerm() == n.term && m.GetVote() == n.vote
}

func (n *Node) signal(due chan<- struct{}) {
	if !n.polled {
		syncx.Notify(due)
	}
}

// SetPolled silences WriteDue and ApplyDue while the caller takes the work itself. When that ends,
// they are signaled for whatever it has left.
func (n *Node) SetPolled(polled bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.polled = polled; len(n.writes) > 0 && !n.blank {
		n.signal(n.cfg.WriteDue)
	}
	if len(n.committed) > 0 {
		n.signal(n.cfg.ApplyDue)
	}
}

// Propose appends records to the log in order and returns the index of the first. It returns
// false, and logs nothing, if l has ended.
func (n *Node) Propose(l *Leadership, records []Record) (first uint64, ok bool) {
	entries := make([]*raftpb.Entry, len(records))
	for i, r := range records {
		entries[i] = r.entry()
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if l.Ended() {
		return 0, false
	}
	first = n.last + 1
	if n.blank {
		n.blank, first = false, n.last
		entries[0].Index, entries[0].Term = new(first), new(l.Term)
		n.writes[0].Entries, entries = entries[:1], entries[1:]
	}
	if len(entries) > 0 && n.raft.Step(&raftpb.Message{Type: raftpb.MsgProp.Enum(), From: new(n.cfg.Self), Entries: entries}) != nil {
		n.endLeadership() // Raft refuses only after a step that has ended it already
		return 0, false
	}
	n.advance(false)
	return first, true
}

// Write is what must be made durable next, in the order of its fields.
type Write struct {
	NewVote    bool // Term and Vote have changed
	Term, Vote uint64
	Discarded  []Record  // what the fields below erase, after a stand-in for the record before
	Snapshot   *Snapshot // replaces the state and the whole log
	Records    []Record  // replace those from their first index on

	messages []*raftpb.Message
}

// TakeWrite returns as much as can share one sync, or nil. Written must follow before the next call.
func (n *Node) TakeWrite() *Write {
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.writes) == 0 || n.blank || n.stopped {
		return nil
	}
	w, bytes := &Write{}, 0
	for i, m := range n.writes {
		count := len(w.Records)
		gap := count > 0 && len(m.Entries) > 0 && m.Entries[0].GetIndex() != w.Records[count-1].Index+1
		if i > 0 && (gap || m.Snapshot != nil || bytes >= maxMessage) {
			break
		}
		if m.Term != nil && (m.GetTerm() != n.term || m.GetVote() != n.vote) {
			n.term, n.vote, w.NewVote = m.GetTerm(), m.GetVote(), true
		}
		if m.Snapshot != nil {
			w.Snapshot = snapshotOf(m.Snapshot)
		}
		for _, e := range m.Entries {
			bytes += len(e.Data)
		}
		w.Records, w.messages = appendRecords(w.Records, m.Entries), append(w.messages, m)
	}
	w.Term, w.Vote, n.voting = n.term, n.vote, w.NewVote
	w.Discarded = n.discardedBy(w)
	clear(n.writes[:len(w.messages)])
	n.writes = n.writes[len(w.messages):]
	return w
}

// Written reports that w is durable, which releases the acknowledgements and votes that wait for it.
func (n *Node) Written(w *Write) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.stopped {
		return
	}
	n.voting = false
	if s := w.Snapshot; s != nil {
		*n.tail, n.applied = *NewTail(s.Index, s.Term), s.Index
	}
	for _, m := range w.messages {
		n.tail.put(m.Entries)
		n.respond(m)
	}
	n.advance(false)
}

func (n *Node) respond(done *raftpb.Message) {
	for _, m := range done.Responses {
		if m.GetTo() != n.cfg.Self {
			n.send(m)
		} else {
			_ = n.raft.Step(m) // fails only if this member has been removed
		}
	}
}

// Committed is a run of records to apply.
type Committed struct {
	Records []Record
	message *raftpb.Message
}

// TakeCommitted returns the next records to apply, or nil. Applied must follow before the next call.
func (n *Node) TakeCommitted() *Committed {
	n.mu.Lock()
	if len(n.committed) == 0 {
		n.mu.Unlock()
		return nil
	}
	m := n.committed[0]
	n.committed[0], n.committed = nil, n.committed[1:]
	n.mu.Unlock()
	return &Committed{appendRecords(make([]Record, 0, len(m.Entries)), m.Entries), m}
}

// ApplyChange puts a committed Change into effect. Its membership must be durable by then: a member
// that restarted with an older one could form a second quorum.
func (n *Node) ApplyChange(r Record) {
	n.mu.Lock()
	defer n.mu.Unlock()
	next, change, _ := r.change()
	if n.stopped || next.Index <= n.members.Index { // known from a snapshot, or from joining
		return
	}
	n.raft.ApplyConfChange(change)
	n.setMembers(next)
	n.advance(true)
}

// Applied reports that all of c has been applied.
func (n *Node) Applied(c *Committed) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.stopped {
		return
	}
	n.applied = c.Records[len(c.Records)-1].Index
	n.respond(c.message)
	n.checkTenure()
	n.advance(false)
	n.trim()
}

// SetRetention changes how many bytes of applied records are kept for members that lag.
func (n *Node) SetRetention(bytes int64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.retention = bytes
}

// trim keeps what any member lacks, on followers too, because any of them may lead next.
func (n *Node) trim() {
	unneeded := n.applied
	for _, p := range n.peers {
		unneeded = min(unneeded, p.report.GetApplied())
	}
	n.tail.Trim(unneeded, n.applied, n.retention)
}
