package agent

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"google.golang.org/grpc"

	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/chunk/internal/transfer"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/superblock"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// startAgent runs an agent for s until the test ends. result receives what Run returns.
func startAgent(t *testing.T, s *store.Store, master string, peers transfer.Peers, forget func(uuid.UUID)) (stop func(), result chan error) {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	a := New(s, Options{
		Master: master, Address: "10.0.0.1:1", Version: "test", Log: slog.New(slog.DiscardHandler), Network: transfer.Network{Peers: peers}, Forget: forget,
		Dial: func(ctx context.Context, address string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", address)
		},
	})
	result = make(chan error, 1)
	done := make(chan struct{})
	go func() { defer close(done); result <- a.Run(ctx) }()
	stop = func() { cancel(); <-done }
	t.Cleanup(stop)
	return stop, result
}

func TestAgentJoinsAndReports(t *testing.T) {
	mem := disk.NewMem()
	s, err := store.Open(DirOptions(mem, "/data"))
	Must(t, err)
	m, address := StartMaster(t, "127.0.0.1:0", Cluster, 3)
	stop, _ := startAgent(t, s, address, nil, nil)
	m.AwaitReport()
	first := m.Registered[0]
	if first.Cluster != "" || first.Node != 0 || proto.Incarnation(first.Incarnation).Start() != 1 || first.Instance != s.Identity().Instance().String() || first.Address != "10.0.0.1:1" || len(first.Disks) != 1 {
		t.Errorf("registered with %v", first)
	}
	for n := range 40 {
		Must(t, Write(s, Chunk(n), 1, 0, []byte("x"), true))
	}
	m.Wait(func() bool { return len(m.Replicas) == 40 })
	stop()
	Must(t, s.Close())

	// The next incarnation keeps its identity, and reports in full to a master that lacks its state.
	s = Reopen(t, mem)
	m, address = StartMaster(t, "127.0.0.1:0", Cluster, 4)
	startAgent(t, s, address, nil, nil)
	m.Wait(func() bool { return m.Reports > 0 && len(m.Replicas) == 40 })
	defer m.Hold()()
	again := m.Registered[0]
	if again.Cluster != Cluster.String() || again.Node != 7 || proto.Incarnation(again.Incarnation).Start() != 2 || again.Epoch != 3 || again.Chunks != 40 || again.Instance != first.Instance {
		t.Errorf("registered again with %v", again)
	}
	last := uint64(0)
	for _, b := range m.Beats { // L5
		if b.Sequence <= last || b.Incarnation != again.Incarnation || b.Node != 7 || len(b.Disks) != 1 || b.Disks[0].FreeBytes == 0 {
			t.Fatalf("heartbeat %v after sequence %d", b, last)
		}
		last = b.Sequence
	}
}

func TestAgentObeys(t *testing.T) {
	s := OpenJoinedAs(t, DirOptions(disk.NewMem(), "/data"), 7, 3)
	m, address := StartMaster(t, "127.0.0.1:0", Cluster, 3)
	content := bytes.Repeat([]byte("c"), 3<<18)
	read := func(_ context.Context, r pipeline.ReadRequest, dst []byte) (int, error) {
		if r.From.Address == "bad:1" || r.Version != 4 {
			return 0, proto.E(proto.Unavailable, "read", r.From.Address, "")
		}
		return copy(dst, content[min(int(r.Offset), len(content)):]), nil
	}
	forgotten := make(chan uuid.UUID, 10)
	startAgent(t, s, address, FakePeers{OnRead: read}, func(c uuid.UUID) { forgotten <- c })
	m.AwaitReport()
	setVersion := func(chunk, version, epoch uint64, create bool) *pb.CommandResult {
		return m.Command(&pb.NodeCommand{Epoch: epoch, Command: &pb.NodeCommand_SetVersion{SetVersion: &pb.SetVersion{Chunk: chunk, Version: version, Create: create}}})
	}
	remove := func(chunk, version, epoch uint64) *pb.CommandResult {
		return m.Command(&pb.NodeCommand{Epoch: epoch, Command: &pb.NodeCommand_Delete{Delete: &pb.DeleteChunk{Chunk: chunk, Version: version}}})
	}
	copyFrom := func(chunk, version uint64, sources ...string) *pb.CommandResult {
		cmd := &pb.CopyChunk{Chunk: chunk, Version: version}
		for i, a := range sources {
			cmd.Sources = append(cmd.Sources, &pb.Replica{Node: uint32(i + 1), Address: a})
		}
		return m.Command(&pb.NodeCommand{Epoch: 3, Command: &pb.NodeCommand_Copy{Copy: cmd}})
	}
	expect := func(what string, r *pb.CommandResult, kind proto.Kind, version uint64) {
		t.Helper()
		WantKind(t, what, proto.FromFailure(r.Failure), kind)
		if r.State.GetVersion() != version {
			t.Errorf("%s: state %v, want version %d", what, r.State, version)
		}
	}
	expect("absent", setVersion(1, 2, 3, false), proto.NoReplica, 0)
	expect("create", setVersion(1, 2, 3, true), proto.OK, 2)
	expect("raise", setVersion(1, 5, 3, false), proto.OK, 5)
	expect("lower", setVersion(1, 4, 3, false), proto.WrongVersion, 5)
	expect("old master", setVersion(1, 6, 2, false), proto.OldEpoch, 5)
	expect("no source", copyFrom(2, 4), proto.Invalid, 0)
	expect("bad source", copyFrom(2, 4, "bad:1"), proto.Unavailable, 0)
	expect("second source", copyFrom(2, 4, "bad:1", "good:1"), proto.OK, 4)
	if got, err := read2(t, s, 2, 4); err != nil || !bytes.Equal(got, content) {
		t.Errorf("copy has %d bytes, %v", len(got), err)
	}
	expect("delete newer", remove(2, 3, 3), proto.WrongVersion, 4)
	expect("delete, old master", remove(2, 4, 1), proto.OldEpoch, 4)
	expect("delete", remove(2, 4, 9), proto.OK, 0)
	expect("the master before", setVersion(1, 7, 8, false), proto.OldEpoch, 5)
	for range 2 { // the copy and the deletion
		if got := <-forgotten; got != Chunk(2) {
			t.Errorf("forgotten: %v", got)
		}
	}
	expect("unknown order", m.Command(&pb.NodeCommand{Epoch: 9}), proto.NotSupported, 0)
	m.Wait(func() bool { return len(m.Replicas) == 1 && m.Replicas[1].GetVersion() == 5 })
}

func read2(t *testing.T, s *store.Store, n int, v proto.Version) ([]byte, error) {
	return Read(t, s, Chunk(n), v, 0, Capacity)
}

// G10, L15: the first master that answers must belong to the directories' cluster. A foreign one
// that appears later is refused, and so are its commands.
func TestAgentRefusesForeignMaster(t *testing.T) {
	s := OpenJoinedAs(t, DirOptions(disk.NewMem(), "/data"), 7, 3)
	foreign := proto.ClusterID(uuid.New())
	_, address := StartMaster(t, "127.0.0.1:0", foreign, 50)
	_, result := startAgent(t, s, address, nil, nil)
	WantKind(t, "foreign master", <-result, proto.WrongCluster)

	home, address := StartMaster(t, "127.0.0.1:0", Cluster, 3)
	_, result = startAgent(t, s, address, nil, nil)
	home.AwaitReport()
	home.Server.Stop()
	imposter, _ := StartMaster(t, address, foreign, 50)
	imposter.Wait(func() bool { return len(imposter.Registered) >= 2 }) // refused, and tried again
	imposter.Update(func() {
		if imposter.Registered[1].Cluster != Cluster.String() || imposter.Stream != nil {
			t.Error("the foreign master was taken for the own")
		}
	})
	imposter.Server.Stop()
	select {
	case err := <-result:
		t.Fatalf("the agent gave up: %v", err)
	default:
	}
	if m := s.Identity().Membership(); m.Cluster != Cluster || m.Epoch != 3 {
		t.Errorf("membership is now %+v", m)
	}
	back, _ := StartMaster(t, address, Cluster, 4)
	back.AwaitReport()
}

// A master of an older epoch, for example one started from a backup, is refused.
func TestAgentRefusesOldEpoch(t *testing.T) {
	s := OpenJoinedAs(t, DirOptions(disk.NewMem(), "/data"), 7, 9)
	old, address := StartMaster(t, "127.0.0.1:0", Cluster, 8)
	startAgent(t, s, address, nil, nil)
	old.Wait(func() bool { return len(old.Registered) >= 2 })
	old.Update(func() {
		if old.Stream != nil {
			t.Error("a session with a master of an older epoch")
		}
	})
}

// L13: corruption is reported with an immediate heartbeat.
func TestAgentReportsCorruption(t *testing.T) {
	mem := disk.NewMem()
	s := OpenJoinedAs(t, DirOptions(mem, "/data"), 7, 3)
	m, address := StartMaster(t, "127.0.0.1:0", Cluster, 3)
	startAgent(t, s, address, nil, nil)
	m.AwaitReport()
	Must(t, Write(s, Chunk(1), 1, 0, []byte("good"), true))
	Flip(t, mem, ChunkFile(1), 0)
	_, err := Read(t, s, Chunk(1), 1, 0, 4)
	WantKind(t, "read", err, proto.DataCorrupt)
	m.Wait(func() bool { return m.Replicas[1].GetCorrupt() })
}

func TestReportIsSplit(t *testing.T) {
	s := OpenJoined(t, DirOptions(disk.NewMem(), "/data"))
	const count = maxReported + 5000
	m := &reportSink{seen: map[uint64]bool{}}
	session := &session{agent: New(s, Options{}), terms: terms{buckets: Buckets}, nodes: m}
	session.replicas = manyReplicas{replicas: count}
	var wanted []uint32
	for b := range uint32(Buckets) {
		wanted = append(wanted, b)
	}
	if again, err := session.sendBuckets(t.Context(), wanted); err != nil || len(again) != 0 {
		t.Fatal(again, err)
	}
	if len(m.seen) != count || m.messages < 2 || m.largest > maxReported {
		t.Errorf("%d of %d replicas in %d messages, the largest of %d", len(m.seen), count, m.messages, m.largest)
	}
}

type reportSink struct {
	pb.DataNodesClient
	seen     map[uint64]bool
	messages int
	largest  int
	last     uint64
}

func (m *reportSink) BlockReport(_ context.Context, r *pb.BlockReportRequest, _ ...grpc.CallOption) (*pb.BlockReportReply, error) {
	n := 0
	for _, b := range r.Buckets {
		for _, s := range b.Replicas {
			if m.seen[s.Chunk] || proto.BucketOf(proto.ChunkID(s.Chunk), Buckets) != b.Bucket {
				return nil, fmt.Errorf("chunk %d twice, or in bucket %d", s.Chunk, b.Bucket)
			}
			m.seen[s.Chunk] = true
			n++
		}
	}
	if r.Sequence <= m.last {
		return nil, errors.New("sequence does not grow")
	}
	m.last = r.Sequence
	m.messages++
	m.largest = max(m.largest, n)
	return &pb.BlockReportReply{}, nil
}

// However long a master was unreachable, the agent retries often enough to reconnect soon after it
// returns.
func TestAMasterIsCalledAgainSoon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, err := store.Open(DirOptions(disk.NewMem(), "/data"))
		Must(t, err)
		var calls []time.Time
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		a := New(s, Options{
			Master: "master:1", Address: "10.0.0.1:1", Log: slog.New(slog.DiscardHandler),
			Dial: func(context.Context, string) (net.Conn, error) {
				calls = append(calls, time.Now())
				return nil, syscall.ECONNREFUSED
			},
		})
		Must(t, a.Run(ctx))
		Must(t, s.Close())
		if len(calls) < 50 {
			t.Fatalf("called %d times in a minute", len(calls))
		}
		for i, at := range calls[1:] {
			if pause := at.Sub(calls[i]); pause > time.Second {
				t.Fatalf("%v between calls %d and %d", pause, i, i+1)
			}
		}
	})
}

// manyReplicas lists that many replicas for block reports, without their files.
type manyReplicas struct {
	inventory
	replicas int
}

func (m manyReplicas) BucketStates(number, buckets uint32) (states []*pb.ReplicaState) {
	for id := range proto.ChunkID(m.replicas) {
		if proto.BucketOf(id, buckets) == number {
			states = append(states, &pb.ReplicaState{Chunk: uint64(id), Version: 1})
		}
	}
	return states
}

// A chunkserver that is started too early must leave its directories fit for the old release.
func TestOldDirectoryIsUpgradedOnlyInASupportedCluster(t *testing.T) {
	mem := disk.NewMem()
	s := OpenJoinedAs(t, DirOptions(mem, "/data"), 7, 1)
	wantFormat := func(format string) {
		t.Helper()
		text, err := disk.ReadFile(mem, "/data/"+superblock.Name, superblock.Limit)
		if err != nil || !bytes.HasPrefix(text, []byte(superblock.Prefix+format+"\n")) {
			t.Fatalf("want format %s: %q, %v", format, text, err)
		}
	}
	Must(t, Write(s, Chunk(1), 1, 0, []byte("old"), true))
	WantCompact(t, mem, 1, false)

	m, address := StartMaster(t, "127.0.0.1:0", Cluster, 1)
	m.Level.Store(0) // as a master of 0.1.0, which accepts any chunkserver
	stop, _ := startAgent(t, s, address, nil, nil)
	m.Wait(func() bool { return len(m.Registered) > 1 })
	wantFormat("1")

	m.Level.Store(uint32(proto.OldestLevel))
	m.AwaitReport()
	stop() // waits for the superblocks
	wantFormat("3")
	Must(t, s.Close())
	s = Reopen(t, mem)
	Must(t, Write(s, Chunk(2), 1, 0, []byte("new"), true))
	WantCompact(t, mem, 2, true)
	Must(t, Write(s, Chunk(1), 1, 3, []byte("er"), false))
	if got := MustRead(t, s, 1); string(got) != "older" {
		t.Errorf("the format 1 replica reads %q", got)
	}
}
