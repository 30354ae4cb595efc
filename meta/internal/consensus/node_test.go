package consensus

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto/pb"
	"go.etcd.io/raft/v3"
	protobuf "google.golang.org/protobuf/proto"
)

// group runs Nodes step by step, with a clock, disks and a network of its own.
type group struct {
	t       *testing.T
	now     time.Time
	members []*member
	flying  []flight
	cut     map[[2]uint64]bool // from, to
	chosen  []Record           // what any member has applied
	newest  uint64             // the highest term in which a Leadership has begun
	random  *rand.Rand         // nil: no message is lost or delayed
}

type member struct {
	*Node
	id, term, vote uint64
	log            []Record
	paused, hung   bool
	failure        error

	syncTime time.Duration
	writing  *Write
	written  time.Time // when writing is durable
}

type flight struct {
	from, to uint64
	message  *pb.PeerMessage
}

func newGroup(t *testing.T, size int) *group {
	g := &group{t: t, now: time.Unix(1, 0), cut: map[[2]uint64]bool{}}
	for i := range size {
		g.members = append(g.members, &member{id: uint64(i + 1)})
	}
	for _, m := range g.members {
		g.start(m)
	}
	return g
}

// start also restarts a member from what it has written.
func (g *group) start(m *member) {
	var all Membership
	for _, other := range g.members {
		all = all.With(Member{ID: other.id, Address: fmt.Sprint("m", other.id)})
	}
	tail := NewTail(0, 0)
	for _, r := range m.log {
		tail.Append(r)
	}
	var err error
	m.writing = nil
	if m.Node, err = New(Config{
		Self: m.id, Membership: all, Term: m.term, Vote: m.vote, Tail: tail,
		Now: func() time.Time { return g.now }, Logger: slog.New(slog.DiscardHandler),
	}); err != nil {
		g.t.Fatal(err)
	}
	// Nothing is trimmed, so no member needs a snapshot.
	m.addPeer(99, "")
}

func (g *group) run(d time.Duration) {
	for range d / TickEvery {
		g.now = g.now.Add(TickEvery)
		for _, m := range g.members {
			if !m.paused {
				m.Tick(map[bool]string{true: "its disk hangs"}[m.hung])
			}
		}
		for range 8 {
			g.exchange()
		}
	}
}

func (g *group) exchange() {
	for _, m := range g.members {
		if !m.paused {
			g.work(m)
		}
	}
	var held []flight
	for _, f := range g.flying {
		switch to := g.members[f.to-1]; {
		case g.cut[[2]uint64{f.from, f.to}] || g.random != nil && g.random.IntN(50) == 0:
		case to.paused || g.random != nil && g.random.IntN(4) == 0:
			held = append(held, f)
		default:
			to.failure = errors.Join(to.failure, to.Receive(&pb.PeerHello{From: f.from}, f.message))
		}
	}
	g.flying = held
	g.checkLeases()
}

func (g *group) work(m *member) {
	for !m.hung {
		if m.writing == nil {
			if m.writing = m.TakeWrite(); m.writing == nil {
				break
			}
			m.written = g.now
			if m.writing.NewVote {
				m.written = m.written.Add(2 * m.syncTime)
			}
			if len(m.writing.Records) > 0 {
				m.written = m.written.Add(m.syncTime)
			}
		}
		if g.now.Before(m.written) {
			break
		}
		w := m.writing
		m.writing = nil
		if w.NewVote {
			m.term, m.vote = w.Term, w.Vote
		}
		if len(w.Records) > 0 {
			m.log = append(m.log[:w.Records[0].Index-1], w.Records...)
		}
		m.Written(w)
	}
	for c := m.TakeCommitted(); c != nil; c = m.TakeCommitted() {
		for _, r := range c.Records {
			if r.Index > uint64(len(g.chosen)) {
				g.chosen = append(g.chosen, r)
			}
			if chosen := g.chosen[r.Index-1]; chosen.Term != r.Term || !bytes.Equal(chosen.Data, r.Data) {
				g.t.Fatalf("member %d applies %v where another has applied %v", m.id, r, chosen)
			}
		}
		m.Applied(c)
	}
	for _, link := range m.Links() {
		for len(link.queue) > 0 {
			message, err := link.Next(context.Background())
			if err != nil {
				g.t.Fatal(err)
			}
			if report := message.GetReport(); report != nil && g.random != nil {
				report = protobuf.CloneOf(report)
				report.ElectionTimeoutMs = 0 // or all would adopt the longest
				message = &pb.PeerMessage{Message: &pb.PeerMessage_Report{Report: report}}
			}
			if link.ID != 99 {
				g.flying = append(g.flying, flight{m.id, link.ID, message})
			}
		}
	}
}

// holdsLease reports whether Confirm would succeed at once.
func (m *member) holdsLease() bool {
	l := m.Leadership()
	return l != nil && l.until.Load() > int64(m.clock())
}

// checkLeases is the safety rule: no lease is valid once a later Leadership has begun.
func (g *group) checkLeases() {
	for _, m := range g.members {
		if l := m.Leadership(); l != nil {
			g.newest = max(g.newest, l.Term)
		}
	}
	for _, m := range g.members {
		if m.holdsLease() && m.Leadership().Term < g.newest {
			g.t.Fatalf("member %d holds a lease in term %d, and term %d has begun", m.id, m.Leadership().Term, g.newest)
		}
	}
}

// await returns a leader other than except, and how long that took.
func (g *group) await(except *member) (*member, time.Duration) {
	g.t.Helper()
	for began := g.now; g.now.Sub(began) < time.Minute; g.run(TickEvery) {
		for _, m := range g.members {
			if m != except && m.holdsLease() {
				return m, g.now.Sub(began)
			}
		}
	}
	g.t.Fatal("there is no leader")
	return nil, 0
}

func (g *group) settled() *member {
	g.t.Helper()
	g.await(nil)
	g.run(2 * time.Second)
	leader, _ := g.await(nil)
	return leader
}

func (g *group) isolate(m *member) {
	for _, other := range g.members {
		g.cut[[2]uint64{m.id, other.id}], g.cut[[2]uint64{other.id, m.id}] = true, true
	}
}

func (g *group) after(m *member) *member { return g.members[int(m.id)%len(g.members)] }

func (m *member) propose(text string) bool {
	l := m.Leadership()
	if l == nil {
		return false
	}
	_, ok := m.Propose(l, []Record{{Op: 1, Data: []byte(text)}})
	return ok
}

func (g *group) hasChosen(text string) bool {
	return slices.ContainsFunc(g.chosen, func(r Record) bool { return string(r.Data) == text })
}

func TestLeasesNeverOverlapAndLogsAgree(t *testing.T) {
	testsize.Long(t)
	testsize.Exhaustive(t)
	for seed := range uint64(40) {
		g := newGroup(t, 3+2*int(seed%2))
		g.random = rand.New(rand.NewPCG(seed, 0))
		pick := func() *member { return g.members[g.random.IntN(len(g.members))] }
		for step := range 150 {
			switch m := pick(); g.random.IntN(12) {
			case 0:
				m.paused = true
			case 1:
				g.cut[[2]uint64{m.id, pick().id}] = true
			case 2:
				g.start(m)
			case 3:
				m.hung = true
			case 4: // a broken connection makes followers campaign while the leader is well
				for _, other := range g.members {
					other.Disconnected(m.id)
				}
				g.isolate(m)
			case 5, 6:
				m.HandOver(0)
			case 7, 8:
				clear(g.cut)
				for _, m := range g.members {
					m.paused, m.hung = false, false
				}
			}
			for _, m := range g.members {
				if seed%4 >= 2 { // each has its own timeout; the usual one is that of an older release
					m.silence.pauses = slices.Repeat([]pause{{g.now, time.Duration(m.id-1) * usualTimeout}}, flappingPauses)
				}
				m.propose(fmt.Sprint(m.id, step))
			}
			g.run(time.Duration(1+g.random.IntN(8)) * TickEvery)
		}
		g.random, g.cut = nil, nil
		for _, m := range g.members {
			m.paused, m.hung = false, false
		}
		g.run(2 * time.Second)
		g.settled().propose("last")
		g.run(time.Second)
		for _, m := range g.members {
			if !g.hasChosen("last") || m.applied != uint64(len(g.chosen)) || m.failure != nil {
				t.Fatalf("seed %d: member %d has applied %d of %d records: %v", seed, m.id, m.applied, len(g.chosen), m.failure)
			}
		}
	}
}

func TestEndedLeadershipNeitherConfirmsNorProposes(t *testing.T) {
	g := newGroup(t, 3)
	old := g.settled()
	lead := old.Leadership()
	if !lead.Confirm() {
		t.Fatal("a leader with a lease is not confirmed")
	}
	g.isolate(old)
	old.propose("lost")
	next, _ := g.await(old)
	if g.run(2 * time.Second); !lead.Ended() || lead.Confirm() {
		t.Fatal("an isolated leader continues")
	}
	if why := old.View().WhyNotServing(); !strings.Contains(why, "no quorum: 1 of 3") || !strings.Contains(why, fmt.Sprint("m", next.id)) {
		t.Errorf("the minority says %q", why)
	}
	clear(g.cut)
	if g.run(2 * time.Second); !next.HandOver(old.id) {
		t.Fatal("the handover was refused")
	}
	if again, _ := g.await(next); again != old {
		t.Fatalf("member %d leads, want %d", again.id, old.id)
	}
	if _, ok := old.Propose(lead, []Record{{Op: 1}}); ok || g.hasChosen("lost") {
		t.Error("a proposal of the ended Leadership was logged")
	}
}

func TestHandoverAndDisconnectNeedNoElectionTimeout(t *testing.T) {
	g := newGroup(t, 3)
	old := g.settled()
	if !old.HandOver(0) || old.Leadership() != nil {
		t.Fatal("the Leadership outlasts the handover")
	}
	if _, took := g.await(old); took > TickEvery {
		t.Errorf("the successor waited for %v, although the lease was given up", took)
	}
	old = g.settled()
	old.paused = true
	for _, m := range g.members {
		if m != old {
			m.Disconnected(old.id)
		}
	}
	if _, took := g.await(old); took < successorWait || took > successorWait+2*TickEvery {
		t.Errorf("the successor began after %v, want just over %v", took, successorWait)
	}
}

func TestNoHandoverToAMemberThatHasJustExited(t *testing.T) {
	g := newGroup(t, 3)
	leader := g.settled()
	gone := g.after(leader)
	leader.Disconnected(gone.id)
	if leader.View().Find(gone.id).Reachable || leader.HandOver(gone.id) {
		t.Fatal("it counts as reachable")
	}
	g.run(time.Second)
	if !leader.HandOver(gone.id) {
		t.Error("it does not count again after it has reconnected")
	}
}

func TestFailedHandoverLeadsToANewTerm(t *testing.T) {
	g := newGroup(t, 3)
	old := g.settled()
	term, successor := old.Leadership().Term, g.after(old)
	successor.paused = true
	if !old.HandOver(successor.id) {
		t.Fatal("the handover was refused")
	}
	if next, _ := g.await(nil); next.Leadership().Term <= term {
		t.Errorf("term %d has resumed", term)
	}
	successor.paused = false // it now receives the promise of the old term
	g.run(2 * time.Second)
}

func TestLeaderWithAHangingDiskStepsAside(t *testing.T) {
	g := newGroup(t, 3)
	old := g.settled()
	old.hung = true
	old.propose("before")
	next, _ := g.await(old)
	next.propose("after")
	if g.run(time.Minute); !g.hasChosen("before") || !g.hasChosen("after") || !next.holdsLease() {
		t.Error("the others did not continue")
	}
	if next.HandOver(old.id) || next.View().Find(old.id).Report.GetFault() == "" {
		t.Error("a member with a fault counts as fit")
	}
}

func TestRolledBackMemberIsDisqualified(t *testing.T) {
	g := newGroup(t, 3)
	leader := g.settled()
	follower := g.after(leader)
	copied := slices.Clone(follower.log)
	leader.propose("acknowledged")
	g.run(time.Second)
	follower.log = copied
	g.start(follower)
	if g.run(time.Second); !errors.As(follower.failure, new(Disqualified)) {
		t.Errorf("got %v", follower.failure)
	}
}

// The removed member may have stopped for good, without telling the other of the commit.
func TestLastVoterFinishesARemovalAlone(t *testing.T) {
	g := newGroup(t, 2)
	stays := g.settled()
	leaves := g.after(stays)
	index, _ := stays.Propose(stays.Leadership(), []Record{ChangeTo(stays.members.Without(leaves.id), leaves.id)})
	g.exchange()
	g.work(leaves)
	g.isolate(stays)
	g.start(stays)
	g.start(leaves)
	g.run(2 * time.Second)
	if stays.applied != index || leaves.applied != 0 {
		t.Errorf("record %d is the removal; the last voter has applied %d, the other %d", index, stays.applied, leaves.applied)
	}
}

// An operator who sees three voters may switch the leader off.
func TestMemberIsJoiningUntilTheVotersCountIt(t *testing.T) {
	g := newGroup(t, 3)
	leader := g.settled()
	voter := g.after(leader)
	joiner := g.after(voter)
	apply := func(index uint64, learner bool, on ...*member) {
		member, _ := leader.members.Find(joiner.id)
		member.Learner = learner
		change := ChangeTo(leader.members.With(member), joiner.id)
		change.Index = index
		for _, m := range on {
			m.ApplyChange(change)
		}
		g.exchange()
	}
	apply(1, true, g.members...)
	for _, m := range []*member{leader, joiner, voter} {
		apply(2, false, m)
		for _, state := range leader.View().Members {
			if want := state.ID == joiner.id && m != voter; state.Joining != want {
				t.Errorf("after member %d has applied the promotion, Joining of %d is %t", m.id, state.ID, state.Joining)
			}
		}
	}
	g.isolate(leader)
	g.await(leader)
}

func TestOnlyAMajorityDisqualifiesAState(t *testing.T) {
	g := newGroup(t, 3)
	g.settled()
	odd := g.members[0]
	err := errors.Join(odd.Audited(7, 1), g.members[1].Audited(7, 2))
	if g.run(time.Second); err != nil || odd.failure != nil || !odd.View().Find(2).Differs {
		t.Fatalf("with one against one: %v, %v", err, odd.failure)
	}
	err = g.members[2].Audited(7, 2)
	if g.run(time.Second); !errors.As(odd.failure, new(Disqualified)) || errors.Join(err, g.members[1].failure, g.members[2].failure) != nil {
		t.Errorf("with two against one: %v, %v", err, odd.failure)
	}
}

func TestLoneMemberLogsOnlyItsProposals(t *testing.T) {
	for _, last := range []uint64{0, 5} {
		n, err := New(Config{
			Self: Founder, Membership: Membership{Members: []Member{{ID: Founder}}}, Alone: true,
			Term: 1, Applied: last, Tail: NewTail(last, 1), Now: time.Now, Logger: slog.New(slog.DiscardHandler),
		})
		if err != nil || !n.Leadership().Confirm() || n.TakeWrite() != nil {
			t.Fatalf("it does not lead without writing: %v", err)
		}
		want := []Record{{Op: 1, Index: last + 1, Term: 1, Data: []byte("a")}, {Op: 2, Index: last + 2, Term: 1, Data: []byte("b")}}
		first, _ := n.Propose(n.Leadership(), []Record{{Op: 1, Data: []byte("a")}, {Op: 2, Data: []byte("b")}})
		w := n.TakeWrite()
		if first != last+1 || w.NewVote || !reflect.DeepEqual(w.Records, want) || n.TakeCommitted() != nil {
			t.Fatalf("from %d it writes %+v", first, w)
		}
		if n.Written(w); !reflect.DeepEqual(n.TakeCommitted().Records, want) {
			t.Error("it applies something else")
		}
	}
}

func TestTailKeepsWhatIsUnappliedOrNeeded(t *testing.T) {
	for _, c := range []struct {
		unneeded, applied uint64
		limit             int64
		base              uint64
	}{{0, 8, 1 << 20, 0}, {3, 8, 1 << 20, 3}, {9, 8, 1 << 20, 8}, {3, 8, 4 * entryOverhead, 6}, {3, 8, 0, 8}} {
		tail := NewTail(0, 0)
		for i := range uint64(10) {
			tail.Append(Record{Kind: Empty, Index: i + 1, Term: 1})
		}
		if tail.Trim(c.unneeded, c.applied, c.limit); tail.base != c.base || tail.last() != 10 {
			t.Errorf("%+v: it holds %d to %d", c, tail.base+1, tail.last())
		}
	}
}

func FuzzRecord(f *testing.F) {
	members := Membership{Members: []Member{{ID: 1, Address: "a:1"}, {ID: 7, Address: "b:1", Learner: true}}}
	f.Add(uint8(Change), uint8(0), ChangeTo(members, 7).Data)
	f.Add(uint8(Command), uint8(3), []byte("data"))
	f.Add(uint8(Audit), uint8(0), []byte{})
	f.Fuzz(func(t *testing.T, kind, op uint8, data []byte) {
		r := Record{Kind: Kind(kind), Index: 9, Term: 2, Data: data}
		if r.Kind == Command {
			r.Op = op
		}
		if r.Check() != nil {
			return
		}
		if back := recordOf(r.entry()); back.Kind != r.Kind || back.Op != r.Op || back.Index != 9 || !bytes.Equal(back.Data, data) {
			t.Fatalf("%+v became %+v", r, back)
		}
		if r.Kind == Change && !bytes.Equal(r.Membership().Encode(nil)[8:], data[16:]) {
			t.Fatalf("%+v is encoded differently", r.Membership())
		}
	})
}

// With voters 1 to 3 it could win together with one other member, while 4 and 5 elect the third.
func TestRestartedMemberKnowsAllButTheLastChange(t *testing.T) {
	members := Membership{Members: []Member{{ID: 1}, {ID: 2}, {ID: 3}, {ID: 4, Learner: true}, {ID: 5, Learner: true}}}
	tail, next := NewTail(7, 1), members
	for id := uint64(4); id <= 5; id++ {
		next = next.With(Member{ID: id})
		change := ChangeTo(next, id)
		change.Index, change.Term = tail.last()+1, 1
		tail.Append(change)
	}
	n, err := New(Config{Self: 2, Membership: members, Term: 1, Applied: 7, Tail: tail, Now: time.Now, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	for range 3 * electionTicks {
		n.Tick("")
	}
	if state := n.raft.BasicStatus().RaftState; state != raft.StateFollower {
		t.Errorf("it is a %v before it has applied the first change", state)
	}
	if c := n.TakeCommitted(); c == nil || len(c.Records) != 1 || c.Records[0].Index != 8 {
		t.Errorf("it applies %+v, want the first change", c)
	}
}
