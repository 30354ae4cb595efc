package peer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/meta/internal/consensus"
	"github.com/distrifs/distrifs/meta/wal"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// journal is a state machine that remembers its commands.
type journal struct {
	mu     sync.Mutex
	lines  []string
	refuse string
}

func (j *journal) Apply(r wal.Record) any {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.refuse == string(r.Data) {
		return proto.E(proto.NewerFormat, "", "", "unknown")
	}
	j.lines = append(j.lines, string(r.Data))
	return nil
}

func (j *journal) text() string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return strings.Join(j.lines, "\n")
}

type frozen struct{ *strings.Reader }

func (frozen) Release() {}

func (j *journal) Snapshot() (wal.Snapshot, error) { return frozen{strings.NewReader(j.text())}, nil }

func (j *journal) Restore(r io.Reader) error {
	text, err := io.ReadAll(r)
	if err == nil {
		j.mu.Lock()
		defer j.mu.Unlock()
		j.lines = strings.Split(string(text), "\n")
	}
	return err
}

const dir = "/master"

type member struct {
	consensus.Member
	*wal.Group
	disk     *disk.Mem
	state    *journal
	listener atomic.Pointer[bufconn.Listener] // nil while it is disconnected
	foreign  atomic.Int32
	hangUp   func()
}

type cluster struct {
	t       *testing.T
	members [3]*member
	retain  int64
	count   int
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// inGroup runs a test with three voters, of which the first leads. retain is wal.Options.RetainBytes.
func inGroup(t *testing.T, retain int64, test func(*cluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t, retain: retain}
		for i := range c.members {
			c.members[i] = &member{Member: consensus.Member{ID: uint64(i + 1), Address: fmt.Sprint(i)}, disk: disk.NewMem()}
		}
		defer func() {
			for _, m := range c.members {
				c.stop(m)
			}
		}()
		first := c.members[0]
		must(t, c.start(first))
		c.write(first, 3)
		must(t, first.Found(proto.ClusterID{1}))
		for _, m := range c.members[1:] {
			c.change(first, first.Node().View().Membership.With(first.Member).With(consensus.Member{ID: m.ID, Address: m.Address, Learner: true}), m)
			must(t, wal.Join(m.disk, dir, func() (wal.Identity, consensus.Membership, error) {
				id := first.Identity()
				id.Self = m.ID
				return id, first.Node().View().Membership, nil
			}))
			must(t, c.start(m))
			time.Sleep(time.Second)
			c.change(first, first.Node().View().Membership.With(m.Member), m)
		}
		c.converge()
		test(c)
	})
}

func (c *cluster) options(m *member) wal.Options {
	return wal.Options{FS: m.disk, Dir: dir, Replicated: true, SegmentSize: 4 << 10, CheckpointEvery: -1, RetainBytes: c.retain}
}

func (c *cluster) start(m *member) (err error) {
	m.state = &journal{}
	if m.Group, err = wal.Open(c.options(m), m.state); err == nil {
		c.connect(m)
	}
	return err
}

func (c *cluster) connect(m *member) {
	ctx, cancel := context.WithCancel(context.Background())
	transport := New(ctx, Config{
		Group: m.Group, Log: slog.New(slog.DiscardHandler),
		Foreign:     func(*pb.PeerHello) bool { m.foreign.Add(1); return false },
		Epoch:       func() proto.Epoch { return 0 },
		Replaced:    func(string) { panic("nothing was restored") },
		Credentials: grpc.WithTransportCredentials(insecure.NewCredentials()),
		Outdated:    func() <-chan struct{} { return nil },
		Dial: func(ctx context.Context, address string) (net.Conn, error) {
			if l := c.members[address[0]-'0'].listener.Load(); l != nil {
				return l.DialContext(ctx)
			}
			return nil, syscall.ECONNREFUSED
		},
	})
	listener := bufconn.Listen(64 << 10)
	server := grpc.NewServer(grpc.StreamInterceptor(func(srv any, s grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
		return proto.ToStatus(handle(srv, s))
	}))
	pb.RegisterPeersServer(server, transport)
	var running sync.WaitGroup
	running.Go(transport.Run)
	running.Go(func() { _ = server.Serve(listener) })
	m.listener.Store(listener)
	m.hangUp = func() {
		m.listener.Store(nil)
		cancel()
		server.Stop()
		running.Wait()
	}
}

func (c *cluster) stop(m *member) {
	if m.Group != nil {
		m.hangUp()
		_ = m.Close() // some tests have made it fail
		m.Group = nil
	}
}

// crash stops a member and leaves it what a power cut would.
func (c *cluster) crash(m *member, seed uint64) {
	left := m.disk.CrashClone(seed)
	c.stop(m)
	m.disk = left
}

func (c *cluster) lead(m *member) *wal.Leadership {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	l, err := m.Lead(ctx)
	must(c.t, err)
	return l
}

func (c *cluster) change(leader *member, next consensus.Membership, m *member) {
	c.t.Helper()
	_, err := c.lead(leader).Append(context.Background(), consensus.ChangeTo(next, m.ID))
	must(c.t, err)
	synctest.Wait()
}

func (c *cluster) running() []*member {
	return slices.DeleteFunc(slices.Clone(c.members[:]), func(m *member) bool { return m.Group == nil || m.Status().Failure != nil })
}

func (c *cluster) leader(except *member) *member {
	c.t.Helper()
	for range 1000 {
		for _, m := range c.running() {
			if m != except && m.Node().Leadership() != nil {
				return m
			}
		}
		time.Sleep(consensus.TickEvery)
	}
	c.t.Fatal("there is no leader")
	return nil
}

func (c *cluster) write(leader *member, count int) {
	c.t.Helper()
	for range count {
		c.count++
		_, err := leader.Propose(context.Background(), 1, fmt.Appendf(nil, "%-300d", c.count))
		must(c.t, err)
	}
}

// converge checks that every running member comes to hold exactly what write has written.
func (c *cluster) converge() {
	c.t.Helper()
	time.Sleep(5 * time.Second)
	var want []string
	for i := range c.count {
		want = append(want, fmt.Sprintf("%-300d", i+1))
	}
	for _, m := range c.running() {
		if got := m.state.text(); got != strings.Join(want, "\n") {
			c.t.Fatalf("member %d holds %v, want 1 to %d", m.ID, strings.Fields(got), c.count)
		}
	}
}

// cutPowerInTurn lets a member lose power before each of the disk calls that recover makes it do.
// It must restart and catch up every time.
func cutPowerInTurn(t *testing.T, retain int64, prepare func(*cluster) *member) {
	for calls, fired := int64(0), true; fired; calls++ {
		inGroup(t, retain, func(c *cluster) {
			m := prepare(c)
			var left atomic.Pointer[disk.Mem]
			var countdown atomic.Int64
			countdown.Store(calls)
			live := m.disk
			live.SetHook(func(op disk.Op, _ string) error {
				if slices.Contains([]disk.Op{disk.OpSync, disk.OpSyncDir, disk.OpRename, disk.OpRemove, disk.OpTruncate}, op) && countdown.Add(-1) == -1 {
					left.Store(live.CrashClone(uint64(calls)))
				}
				if countdown.Load() < 0 {
					return syscall.EIO
				}
				return nil
			})
			c.connect(m)
			time.Sleep(3 * time.Second)
			if fired = left.Load() != nil; fired {
				c.stop(m)
				m.disk = left.Load()
				must(t, c.start(m))
			} else if calls < 4 {
				t.Fatalf("only %d disk calls", calls)
			}
			m.disk.SetHook(nil)
			c.write(c.leader(nil), 2)
			c.converge()
			c.crash(m, uint64(calls))
			must(t, c.start(m))
			if c.converge(); len(c.running()) != 3 {
				t.Fatalf("after a power cut at call %d: %v", calls, m.Status().Failure)
			}
		})
	}
}

func TestUncommittedRecordsAreDiscardedThroughPowerCuts(t *testing.T) {
	cutPowerInTurn(t, 0, func(c *cluster) *member {
		old := c.members[0]
		lead := c.lead(old)
		old.hangUp()
		var failed atomic.Int32
		for range 30 { // several segments
			must(t, lead.Submit(context.Background(), 1, fmt.Appendf(nil, "%-300s", "lost"), func(_ any, err error) {
				if proto.KindOf(err) == proto.Unavailable {
					failed.Add(1)
				}
			}))
			lead.Hurry()
			synctest.Wait()
		}
		c.write(c.leader(old), 3)
		if time.Sleep(2 * time.Second); failed.Load() != 30 || lead.Confirm() || old.Status().Segments < 3 {
			t.Fatalf("%d proposals have failed in %d segments", failed.Load(), old.Status().Segments)
		}
		return old
	})
}

func TestSnapshotIsInstalledThroughPowerCuts(t *testing.T) {
	cutPowerInTurn(t, 1000, func(c *cluster) *member {
		behind := c.members[2]
		behind.hangUp()
		c.write(c.members[0], 20)
		return behind
	})
}

func TestAllLosePower(t *testing.T) {
	inGroup(t, 0, func(c *cluster) {
		for seed := range uint64(8) {
			c.write(c.leader(nil), 5)
			for _, m := range c.members {
				c.crash(m, seed)
			}
			for _, m := range c.members {
				must(t, c.start(m))
			}
			c.converge()
			must(t, c.members[seed%3].Checkpoint(context.Background()))
		}
	})
}

func TestLeaderWithABadDiskStepsAside(t *testing.T) {
	for _, fault := range []string{"full", "does not respond"} {
		inGroup(t, 0, func(c *cluster) {
			old, repaired := c.members[0], make(chan struct{})
			old.disk.SetHook(func(op disk.Op, name string) error {
				if fault != "full" {
					<-repaired
				} else if op == disk.OpWrite && strings.HasSuffix(name, ".tmp") {
					return syscall.ENOSPC
				}
				return nil
			})
			for {
				_, err := old.Propose(context.Background(), 1, fmt.Appendf(nil, "%-300d", c.count+1))
				if err != nil {
					break
				}
				c.count++
			}
			next := c.leader(old)
			c.count = len(strings.Fields(next.state.text())) // the last outcome was unknown
			c.write(next, 50)
			if got := next.Node().View().Find(old.ID).Report.GetFault(); !strings.Contains(got, fault) {
				t.Errorf("it reports %q, want %q", got, fault)
			}
			old.disk.SetHook(nil)
			close(repaired)
			if c.converge(); len(c.running()) != 3 || next.Node().View().Find(old.ID).Report.GetFault() != "" {
				t.Errorf("it has not recovered: %v", old.Status().Failure)
			}
		})
	}
}

func (c *cluster) wantRetired(m *member, reason string) {
	c.t.Helper()
	time.Sleep(3 * time.Second)
	failure := m.Status().Failure
	c.stop(m)
	for _, err := range []error{failure, c.start(m)} {
		if !errors.As(err, new(*wal.Retired)) || !strings.Contains(err.Error(), reason) {
			c.t.Fatalf("got %v, want %q", err, reason)
		}
	}
	c.write(c.leader(nil), 1)
	if c.converge(); len(c.running()) != 2 {
		c.t.Error("another member has stopped too")
	}
}

func TestMemberRemovedWhileDownLearnsOfIt(t *testing.T) {
	inGroup(t, 0, func(c *cluster) {
		leader, m := c.members[0], c.members[1]
		c.stop(m)
		c.change(leader, leader.Node().View().Membership.Without(m.ID), m)
		must(t, c.start(m))
		c.wantRetired(m, "removed")
	})
}

func TestOlderCopyIsRetired(t *testing.T) {
	inGroup(t, 0, func(c *cluster) {
		m := c.members[1]
		older := m.disk.CrashClone(0)
		c.write(c.members[0], 3)
		c.converge()
		c.stop(m)
		m.disk = older
		must(t, c.start(m))
		c.wantRetired(m, "older copy")
	})
}

func TestDivergedLeaderIsRetired(t *testing.T) {
	inGroup(t, 0, func(c *cluster) {
		leader := c.members[0]
		leader.state.Apply(wal.Record{Data: []byte("a bit has flipped")})
		_, err := c.lead(leader).Append(context.Background(), consensus.Record{Kind: consensus.Audit})
		must(t, err)
		c.wantRetired(leader, "differs")
	})
}

func TestMemberStopsAtARecordThatItCannotApply(t *testing.T) {
	inGroup(t, 0, func(c *cluster) {
		m := c.members[1]
		before := m.state.text()
		m.state.refuse = fmt.Sprintf("%-300d", c.count+1)
		c.write(c.members[0], 3)
		if c.converge(); proto.KindOf(m.Status().Failure) != proto.NewerFormat || m.state.text() != before {
			t.Fatalf("it continued: %v", m.Status().Failure)
		}
		c.stop(m)
		must(t, c.start(m)) // after an upgrade
		c.converge()
	})
}

func TestIncompleteDirectoryIsRefused(t *testing.T) {
	for _, lost := range []string{"member", "master-"} {
		for _, clean := range []bool{false, true} {
			inGroup(t, 0, func(c *cluster) {
				m := c.members[0]
				if clean {
					c.stop(m)
				} else {
					c.crash(m, 0)
				}
				entries, err := m.disk.ReadDir(dir)
				must(t, err)
				for _, e := range entries {
					if strings.HasPrefix(e.Name(), lost) {
						must(t, m.disk.Remove(dir+"/"+e.Name()))
					}
				}
				if err := c.start(m); proto.KindOf(err) != proto.Damaged || !strings.Contains(err.Error(), "--join") {
					t.Errorf("without %q: %v", lost, err)
				}
				if rescued := (&journal{}); lost == "member" {
					must(t, wal.Replay(c.options(m), rescued))
					if rescued.text() != c.members[1].state.text() {
						t.Errorf("a restore would give %v", strings.Fields(rescued.text()))
					}
				}
			})
		}
	}
}

func TestStrangerAtAMembersAddressGetsNothing(t *testing.T) {
	inGroup(t, 0, func(c *cluster) {
		m := c.members[2]
		c.stop(m)
		m.disk = disk.NewMem()
		must(t, c.start(m))
		c.write(c.members[0], 1)
		if time.Sleep(3 * time.Second); m.foreign.Load() == 0 || m.Status().LastIndex != 0 {
			t.Errorf("it was told %d times and has %d records", m.foreign.Load(), m.Status().LastIndex)
		}
		must(t, m.Found(proto.ClusterID{1})) // the same cluster, as after a restore
		if time.Sleep(3 * time.Second); m.Status().LastIndex != 0 || len(c.running()) != 3 || c.leader(m) != c.members[0] {
			t.Error("two groups of one cluster have disturbed each other")
		}
	})
}

func TestLeaderThatCannotStoreAChangeStepsAside(t *testing.T) {
	for _, file := range []string{"master-", "member"} {
		inGroup(t, 0, func(c *cluster) {
			old, repaired := c.members[0], make(chan struct{})
			defer close(repaired)
			old.disk.SetHook(func(op disk.Op, name string) error {
				if op == disk.OpSync && strings.Contains(name, "/"+file) {
					<-repaired
				}
				return nil
			})
			next := old.Node().View().Membership.With(consensus.Member{ID: 9, Address: "0", Learner: true})
			if _, err := c.lead(old).Append(context.Background(), consensus.ChangeTo(next, 9)); proto.KindOf(err) != proto.Unavailable {
				t.Errorf("got %v, want an unknown outcome", err)
			}
			c.write(c.leader(old), 1)
		})
	}
}

func TestElectionOnFullDisks(t *testing.T) {
	inGroup(t, 0, func(c *cluster) {
		for _, m := range c.members {
			total, free, err := m.disk.Usage(dir)
			must(t, err)
			m.disk.SetCapacity(total - free)
		}
		c.stop(c.members[0])
		if !c.lead(c.leader(nil)).Confirm() {
			t.Error("the new leader cannot serve reads")
		}
	})
}
