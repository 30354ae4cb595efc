package writeback

import (
	"context"
	"io"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store/storetest"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// forbidden is the one inode that the test's session has no lease on.
const forbidden = 99

type fakeLeases struct{}

func (fakeLeases) Committed(proto.InodeID, *pb.ByteRange, *state.Result, error) {}

func (fakeLeases) ForgetChanges() {}

func (fakeLeases) Spend(proto.SessionID, proto.InodeID) {}

func (fakeLeases) Owns(_ proto.SessionID, inodes [4]proto.InodeID) bool {
	return !slices.Contains(inodes[:], forbidden)
}

// pipe is a Conn that keeps the last report.
type pipe struct {
	ctx    context.Context
	in     chan *pb.ChangesBehind
	last   atomic.Pointer[pb.DurableBehind]
	served chan error
}

func (p *pipe) Context() context.Context       { return p.ctx }
func (p *pipe) Send(r *pb.DurableBehind) error { p.last.Store(r); return nil }

func (p *pipe) Recv() (*pb.ChangesBehind, error) {
	select {
	case m := <-p.in:
		return m, nil
	case <-p.ctx.Done():
		return nil, io.EOF
	}
}

// chmod sends one operation per inode, each setting the mode to its sequence.
func (p *pipe) chmod(first uint64, inodes ...uint64) {
	batch := &pb.ChangesBehind{First: first, TellReceived: true}
	for i, ino := range inodes {
		batch.Changes = append(batch.Changes, &pb.ChangeBehind{
			Kind: pb.ChangeBehind_SET_ATTR, Inode: ino, Set: proto.BehindMode, Mode: uint32(first) + uint32(i),
		})
	}
	p.in <- batch
	synctest.Wait()
}

type fixture struct {
	*Service
	t       *testing.T
	session *session.Session
	stop    chan struct{}
}

func withFixture(t *testing.T, test func(f *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		st, stop := storetest.New(t), make(chan struct{})
		table := session.NewTable(st, session.NewClock(time.Now))
		s, err := table.Open(&pb.Hello{Client: "test"})
		if err != nil {
			t.Fatal(err)
		}
		test(&fixture{New(st, table, fakeLeases{}, nil, func(state.Command) error { return nil }, func(proto.InodeID, uint64) {}, stop), t, s, stop})
	})
}

func (f *fixture) connect() *pipe {
	p := &pipe{ctx: f.t.Context(), in: make(chan *pb.ChangesBehind), served: make(chan error, 1)}
	go func() { p.served <- f.Serve(p) }()
	p.in <- &pb.ChangesBehind{Session: uint64(f.session.ID)}
	synctest.Wait()
	return p
}

func (f *fixture) wantApplied(sequence uint32) {
	f.t.Helper()
	if mode := f.store.Attr(proto.RootInode).Mode & 0o777; mode != sequence {
		f.t.Errorf("operation %d was applied last, want %d", mode, sequence)
	}
}

func TestOnlyThePrefixBeforeARefusalIsApplied(t *testing.T) {
	withFixture(t, func(f *fixture) {
		p := f.connect()
		p.chmod(1, 1, 1, forbidden, 1)
		if r := p.last.Load(); r.Received != 2 || r.Durable != 0 || r.Failed != 0 {
			t.Errorf("before the sync: %v", r)
		}
		time.Sleep(time.Second)
		if r := p.last.Load(); r.Durable != 2 || r.Failed != 3 || proto.Kind(r.Kind) != proto.Stale {
			t.Errorf("after the sync: %v", r)
		}
		f.wantApplied(2)
	})
}

func TestNewStreamContinuesAfterItsPredecessor(t *testing.T) {
	withFixture(t, func(f *fixture) {
		old := f.connect()
		old.chmod(1, 1, 1)
		p := f.connect()
		if err := <-old.served; proto.KindOf(err) != proto.Unavailable {
			t.Errorf("replaced stream: %v", err)
		}
		old.chmod(3, 1)
		time.Sleep(time.Second)
		if r := p.last.Load(); r.GetDurable() != 2 {
			t.Errorf("first report: %v", r)
		}
		f.wantApplied(2)
	})
}

func TestReceivedOperationsAreAppliedBeforeTheEnd(t *testing.T) {
	for name, end := range map[string]func(*fixture, *pipe){
		"session": func(f *fixture, _ *pipe) { f.sessions.Remove(f.session, 0, 0); f.Drain(f.session, true) },
		"term":    func(f *fixture, p *pipe) { close(f.stop); <-p.served; f.Close() },
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(f *fixture) {
				p := f.connect()
				p.chmod(1, 1, 1)
				end(f, p)
				f.wantApplied(2)
				p.chmod(3, 1)
				time.Sleep(time.Second)
				f.wantApplied(2)
			})
		})
	}
}
