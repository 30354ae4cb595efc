package meta

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/test/bufconn"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/meta/backup"
	"github.com/distrifs/distrifs/meta/internal/peer"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/meta/internal/writeback"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// masters is a group in fake time. Tests call the handlers directly.
type masters struct {
	t         *testing.T
	listeners sync.Map // by address
	running   map[string]*groupMember
}

type groupMember struct {
	*Master
	mastersServer
	served chan error
}

// withMasters runs a test with the masters "m1:1" and so on. The first leads.
func withMasters(t *testing.T, count int, test func(*masters)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		g := &masters{t: t, running: map[string]*groupMember{}}
		defer func() {
			for address := range g.running {
				g.stop(address)
			}
		}()
		g.start(Config{Advertise: "m1:1", InitialFeatureLevel: proto.OldestLevel})
		for i := 2; i <= count; i++ {
			g.start(Config{Advertise: fmt.Sprintf("m%d:1", i), Join: "m1:1"})
		}
		time.Sleep(2 * time.Second)
		test(g)
	})
}

func (g *masters) open(cfg Config) error {
	if cfg.FS == nil {
		cfg.FS = disk.NewMem()
	}
	cfg.Dir, cfg.Dial = "/master", func(ctx context.Context, address string) (net.Conn, error) {
		if l, ok := g.listeners.Load(address); ok {
			return l.(*bufconn.Listener).DialContext(ctx)
		}
		return nil, syscall.ECONNREFUSED
	}
	m, err := Open(context.Background(), cfg)
	if err != nil {
		return err
	}
	member, listener := &groupMember{m, mastersServer{master: m}, make(chan error, 1)}, bufconn.Listen(64<<10)
	g.listeners.Store(cfg.Advertise, listener)
	g.running[cfg.Advertise] = member
	go func() { member.served <- m.Serve(listener) }()
	return nil
}

func (g *masters) start(cfg Config) {
	g.t.Helper()
	if err := g.open(cfg); err != nil {
		g.t.Fatal(err)
	}
}

func (g *masters) stop(address string) disk.FS {
	m := g.running[address]
	delete(g.running, address)
	g.listeners.Delete(address)
	if err := m.Close(); err != nil && m.store.Status().Failure == nil {
		g.t.Error(err)
	}
	return m.cfg.FS
}

func (g *masters) wantRoles(asked, want string) {
	g.t.Helper()
	time.Sleep(2 * time.Second)
	list, _ := g.running[asked].List(g.t.Context(), nil)
	var got []string
	for _, m := range list.Masters {
		got = append(got, m.Address+"="+m.Role)
	}
	if strings.Join(got, " ") != want {
		g.t.Fatalf("got %v, want %s", got, want)
	}
}

func (g *masters) remove(asked, address string) error {
	_, err := g.running[asked].mastersServer.Remove(g.t.Context(), &pb.RemoveMasterRequest{Address: address})
	return err
}

func (g *masters) transfer(asked, address string) error {
	_, err := g.running[asked].Transfer(g.t.Context(), &pb.TransferLeaderRequest{Address: address})
	return err
}

func wantRefusal(t *testing.T, err error, kind proto.Kind, says string) {
	t.Helper()
	if proto.KindOf(err) != kind || !strings.Contains(fmt.Sprint(err), says) || strings.Contains(fmt.Sprint(err), "\n") {
		t.Fatalf("got %v, want %v with %q in one line", err, kind, says)
	}
}

const threeMasters = "m1:1=leader m2:1=follower m3:1=follower"

func TestGroupGrowsHandsOverAndShrinks(t *testing.T) {
	withMasters(t, 3, func(g *masters) {
		g.wantRoles("m3:1", threeMasters)
		if level := g.running["m3:1"].store.FeatureLevel(); level != proto.OldestLevel {
			t.Errorf("the cluster is at level %d", level)
		}
		_, err := invoke[pb.AttrReply](t.Context(), g.running["m2:1"].Master, pb.Master_GetAttr_FullMethodName, &pb.GetAttrRequest{Inode: 1})
		wantRefusal(t, err, proto.Unavailable, "not the leader; m1:1 is")

		wantKind(t, g.transfer("m1:1", "m2:1"), proto.Unavailable)
		g.wantRoles("m3:1", "m1:1=follower m2:1=leader m3:1=follower")
		wantKind(t, g.transfer("m2:1", "m2:1"), proto.OK)

		wantKind(t, g.remove("m2:1", "m3:1"), proto.OK)
		wantKind(t, g.remove("m2:1", "m2:1"), proto.Unavailable)
		g.wantRoles("m1:1", "m1:1=leader m2:1=follower")
		wantKind(t, g.remove("m1:1", "m2:1"), proto.OK)
		for _, address := range []string{"m2:1", "m3:1"} {
			if err := <-g.running[address].served; err != ErrRemoved {
				t.Errorf("%s: %v", address, err)
			}
		}
		wantRefusal(t, g.remove("m1:1", "m1:1"), proto.Busy, "only master")

		g.start(Config{Advertise: "moved:2", FS: g.stop("m1:1")})
		g.start(Config{Advertise: "m4:1", Join: "moved:2"})
		g.wantRoles("m4:1", "moved:2=leader m4:1=follower")
	})
}

// The operator may switch the removed master off, and the leader may be lost at that moment.
func TestRemovalReturnsOnceAllVotersKnow(t *testing.T) {
	withMasters(t, 4, func(g *masters) {
		g.wantRoles("m1:1", threeMasters+" m4:1=follower")
		wantKind(t, g.remove("m1:1", "m4:1"), proto.OK)
		for _, address := range []string{"m2:1", "m3:1"} {
			if members := g.running[address].store.Group().Node().View().Members; len(members) != 3 {
				t.Errorf("%s counts %d members, so it could not elect a leader", address, len(members))
			}
		}
	})
}

func TestRemovalKeepsTheQuorum(t *testing.T) {
	withMasters(t, 3, func(g *masters) {
		g.stop("m3:1") // no time passes, so it still looks reachable
		wantRefusal(t, g.remove("m1:1", "m2:1"), proto.Busy, "no quorum without m3:1")
		wantRefusal(t, g.remove("m1:1", "m1:1"), proto.Busy, "no quorum without m3:1")
		wantRefusal(t, g.remove("m1:1", "m9:1"), proto.NotFound, "m1:1, m2:1, m3:1")
		wantRefusal(t, g.transfer("m1:1", "m3:1"), proto.Busy, "unreachable")
		g.wantRoles("m1:1", threeMasters)

		g.stop("m2:1")
		time.Sleep(300 * time.Millisecond) // the lease is over, and Raft has not noticed
		_, err := invoke[pb.AttrReply](t.Context(), g.running["m1:1"].Master, pb.Master_GetAttr_FullMethodName, &pb.GetAttrRequest{Inode: 1})
		wantKind(t, err, proto.Unavailable)
		time.Sleep(3 * time.Second)
		wantRefusal(t, g.remove("m1:1", "m3:1"), proto.Unavailable, "no quorum: 1 of 3")
	})
}

func TestBadJoinChangesNothing(t *testing.T) {
	withMasters(t, 3, func(g *masters) {
		g.start(Config{Advertise: "other:1"})
		// A master of 0.1.0 speaks gRPC, but lacks the services of a group.
		old, listener := grpc.NewServer(), bufconn.Listen(64<<10)
		g.listeners.Store("old:1", listener)
		go old.Serve(listener)
		defer old.Stop()
		for _, c := range []struct {
			cfg  Config
			kind proto.Kind
			says string
		}{
			{Config{Advertise: "m4:1", Join: "nobody:1"}, proto.Unavailable, "no leader answered"},
			{Config{Advertise: "m4:1", Join: "old:1"}, proto.NotSupported, proto.OldClusterStep},
			{Config{Advertise: "m4:1", Join: "m2:1", Replicas: 5}, proto.Invalid, "--replicas 3"},
			{Config{Advertise: "m2:1", Join: "m1:1"}, proto.Exists, "a running master has the address"},
			{Config{Advertise: "127.0.0.1:1", Join: "m1:1"}, proto.Invalid, "cannot reach"},
			{Config{Advertise: "m4:1", Join: "m4:1"}, proto.Invalid, "own address"},
			{Config{Join: "m1:1"}, proto.Invalid, "HOST:PORT"},
		} {
			c.cfg.FS = disk.NewMem()
			wantRefusal(t, g.open(c.cfg), c.kind, c.says)
			if _, err := c.cfg.FS.Stat("/master"); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("%q left a directory", c.says)
			}
		}
		third := g.stop("m3:1")
		wantRefusal(t, g.open(Config{Advertise: "m3:1", Join: "other:1", FS: third}), proto.WrongCluster, "belongs to cluster")
		wantRefusal(t, g.open(Config{Advertise: "m3:2", FS: third}), proto.Invalid, "knows it as m3:1")
		g.start(Config{Advertise: "m3:1", Join: "m1:1", FS: third})
		wantRefusal(t, g.open(Config{Advertise: "other:1", Join: "m1:1", FS: g.stop("other:1")}), proto.Exists, "not empty")
		g.wantRoles("m1:1", threeMasters)
	})
}

// The process that asked may have been restarted, and have joined under another id since.
func TestAbandonedJoinReplacesNoRunningMaster(t *testing.T) {
	withMasters(t, 2, func(g *masters) {
		ctx, cancel := context.WithCancel(g.t.Context())
		cancel()
		for range 20 {
			err := inTerm(g.running["m1:1"].Master, func(t *term) error {
				_, err := t.members.Join(ctx, &pb.JoinMasterRequest{Member: 77, Address: "m2:1", Levels: proto.SupportedLevels().Wire()}, wire.Origin{})
				return err
			})
			if err == nil {
				t.Fatal("it was admitted")
			}
		}
		g.wantRoles("m1:1", "m1:1=leader m2:1=follower")
	})
}

func TestLearnerWithAWrongAddressIsUnreachable(t *testing.T) {
	withMasters(t, 3, func(g *masters) {
		g.start(Config{Advertise: "typo:1", Join: "m1:1"})
		g.listeners.Delete("typo:1")
		g.wantRoles("m1:1", threeMasters+" typo:1=learner")
		list, _ := g.running["m1:1"].List(t.Context(), nil)
		for _, m := range list.Masters {
			if m.Reachable != (m.Address != "typo:1") {
				t.Errorf("got %v", m)
			}
		}
	})
}

func TestEqualClocksShowNoSkew(t *testing.T) {
	withMasters(t, 3, func(g *masters) {
		for range 10 {
			time.Sleep(130 * time.Millisecond)
			list, _ := g.running["m1:1"].List(t.Context(), nil)
			for _, m := range list.Masters {
				if m.ClockAheadMs < -1 || m.ClockAheadMs > 1 {
					t.Fatalf("got %v", m)
				}
			}
		}
	})
}

func TestJoinEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stopped, began, fsys := errors.New("stopped"), time.Now(), disk.NewMem()
		ctx, cancel := context.WithTimeoutCause(t.Context(), time.Second, stopped)
		defer cancel()
		_, err := Open(ctx, Config{
			FS: fsys, Dir: "/master", Advertise: "m2:1", Join: "m1:1",
			Dial: func(context.Context, string) (net.Conn, error) { return nil, syscall.ECONNREFUSED },
		})
		if !errors.Is(err, stopped) || time.Since(began) != time.Second {
			t.Errorf("got %v after %v", err, time.Since(began))
		}
		if _, err := fsys.Stat("/master"); !errors.Is(err, fs.ErrNotExist) {
			t.Error("the interrupted join left a directory")
		}
	})
}

func TestWipedMasterStepsAsideAndIsReplaced(t *testing.T) {
	withMasters(t, 3, func(g *masters) {
		g.stop("m3:1")
		g.start(Config{Advertise: "m3:1"})
		wantRefusal(t, <-g.running["m3:1"].served, proto.WrongCluster, "--join")
		g.stop("m3:1")
		g.start(Config{Advertise: "m3:1", Join: "m3:1,m2:1"})
		g.wantRoles("m3:1", threeMasters)
	})
}

func TestRunningMasterNoticesThatItWasWiped(t *testing.T) {
	for _, count := range []int{1, 3} {
		withMasters(t, count, func(g *masters) {
			m := g.running["m1:1"]
			for _, entry := range must[[]fs.DirEntry](g.t)(m.cfg.FS.ReadDir("/master")) {
				if err := m.cfg.FS.Remove("/master/" + entry.Name()); err != nil {
					g.t.Fatal(err)
				}
			}
			if _, err := m.store.Propose(&state.Make{Parent: proto.RootInode, Name: []byte("file"), Mode: posix.TypeRegular}); err != nil {
				g.t.Fatal(err)
			}
			time.Sleep(2 * time.Second)
			list, _ := m.List(g.t.Context(), nil)
			if own := list.Masters[0]; !strings.Contains(own.Fault, "log was deleted") || (own.Role == "leader") != (count == 1) {
				g.t.Errorf("in a group of %d: %v", count, own)
			}
		})
	}
}

func TestFollowerTakesScheduledBackups(t *testing.T) {
	withMasters(t, 2, func(g *masters) {
		g.start(Config{Advertise: "m3:1", Join: "m1:1", BackupDir: "/backups"})
		g.wantRoles("m1:1", threeMasters)
		if status := g.running["m3:1"].schedule.Status(); status.File == "" || status.Fault != "" {
			t.Errorf("its schedule: %v", status)
		}
	})
}

type recordedConn struct {
	writeback.Conn
	sent *pb.DurableBehind
}

func (*recordedConn) Recv() (*pb.ChangesBehind, error) {
	return &pb.ChangesBehind{TellReceived: true}, nil
}

func (c *recordedConn) Send(progress *pb.DurableBehind) error {
	c.sent = progress
	return nil
}

func TestLeadersOwnHostWaitsForTheCommit(t *testing.T) {
	for spans, received := range map[bool]uint64{false: 5, true: 3} {
		inner := &recordedConn{}
		conn := localWriteBack{inner, func() bool { return spans }}
		batch, _ := conn.Recv()
		_ = conn.Send(&pb.DurableBehind{Received: 5, Durable: 3})
		if batch.TellDurable != spans || batch.TellReceived == spans || inner.sent.Received != received {
			t.Errorf("spanning hosts %v: %v, %v", spans, batch, inner.sent)
		}
	}
}

func restoreInPlace(t *testing.T, fsys disk.FS) disk.FS {
	t.Helper()
	if err := fsys.Rename("/master", "/old"); err != nil {
		t.Fatal(err)
	}
	if _, err := backup.Restore(backup.RestoreOptions{FS: fsys, Source: "/old", Dir: "/master", Now: time.Now()}); err != nil {
		t.Fatal(err)
	}
	return fsys
}

func TestRestoreDoesNotDisplaceAWorkingGroup(t *testing.T) {
	withMasters(t, 3, func(g *masters) {
		g.start(Config{Advertise: "elsewhere:1", FS: restoreInPlace(t, g.stop("m3:1"))})
		conn, err := leader.Dial("elsewhere:1,m2:1", peer.DialOptions(g.running["m1:1"].cfg.Dial, grpc.WithTransportCredentials(insecure.NewCredentials()))...)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if time.Sleep(2 * time.Second); conn.Target() != "m1:1" {
			t.Errorf("peers go to %s", conn.Target())
		}
		g.start(Config{Advertise: "m3:1", FS: g.stop("elsewhere:1")})
		wantRefusal(t, <-g.running["m3:1"].served, proto.Busy, `still has a leader at "m1:1"`)
	})
}

func TestMastersThatReturnAfterARestoreStop(t *testing.T) {
	withMasters(t, 3, func(g *masters) {
		old := map[string]disk.FS{"m1:1": g.stop("m1:1"), "m2:1": g.stop("m2:1")}
		g.start(Config{Advertise: "m3:1", FS: restoreInPlace(t, g.stop("m3:1"))})
		time.Sleep(time.Minute)
		returnAndStop := func(address string) {
			g.start(Config{Advertise: address, FS: old[address]})
			time.Sleep(300 * time.Millisecond) // less than an election takes
			select {
			case err := <-g.running[address].served:
				wantRetired(t, err, `the master at "m3:1" has replaced this one`)
			default:
				t.Errorf("%s still runs", address)
			}
			wantRetired(t, g.open(Config{Advertise: address, FS: g.stop(address)}), "has replaced this one")
		}
		returnAndStop("m1:1")
		g.start(Config{Advertise: "m4:1", Join: "m3:1"})
		g.wantRoles("m3:1", "m3:1=leader m4:1=follower")
		returnAndStop("m2:1")
		g.wantRoles("m3:1", "m3:1=leader m4:1=follower")
	})
}

// A deposed leader has the longest log, but lacks acknowledged records.
func TestEpochRanksTheDirectoriesOfSurvivors(t *testing.T) {
	withMasters(t, 3, func(g *masters) {
		second, third := g.stop("m2:1"), g.stop("m3:1")
		var proposals sync.WaitGroup
		leading, _ := g.running["m1:1"].currentTerm()
		for range 50 {
			proposals.Go(func() { _, _ = leading.store.Propose(&state.OpenSession{Client: "never acknowledged"}) })
		}
		time.Sleep(5 * time.Second)
		first := g.stop("m1:1")
		proposals.Wait()
		g.start(Config{Advertise: "m2:1", FS: second})
		g.start(Config{Advertise: "m3:1", FS: third})
		g.serving(time.Minute)
		synctest.Wait()

		deposed, err1 := backup.Inspect(first, "/master")
		current, err2 := backup.Inspect(g.stop("m2:1"), "/master")
		if err := errors.Join(err1, err2); err != nil {
			t.Fatal(err)
		}
		if deposed.Index <= current.Index || deposed.Epoch.Start() >= current.Epoch.Start() {
			t.Errorf("the deposed leader has %+v, and a current member %+v", deposed, current)
		}
	})
}

func TestDirectoryOfAnotherHostIsRefused(t *testing.T) {
	withMasters(t, 1, func(g *masters) {
		g.start(Config{Advertise: "192.0.2.1:1", Join: "m1:1"})
		wantRefusal(t, g.open(Config{Advertise: "0.0.0.0:1", FS: g.stop("192.0.2.1:1")}), proto.Invalid, "not an address of this host")
	})
}
