package agent

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/chunk/internal/transfer"
	"github.com/distrifs/distrifs/internal/blockhash/crctest"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/erasure"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// codingRig is chunkservers that call each other's stores directly. Node 0 has the sealed chunk 1
// at version 3, and the last node has nothing.
type codingRig struct {
	FakePeers
	t       *testing.T
	mems    []*disk.Mem
	stores  []*store.Store
	content []byte
	coding  *pb.Coding
	onWrite func(w *pipeline.WriteRequest) error // nil: nothing
}

func newCodingRig(t *testing.T, k, m int, content []byte) *codingRig {
	r := &codingRig{t: t, content: content}
	r.coding = &pb.Coding{Data: uint32(k), Parity: uint32(m), Cell: chunkfile.BlockSize, Matrix: erasure.Matrix, Chunk: 1, Version: 3}
	for node := range k + m + 2 {
		r.mems, r.stores = append(r.mems, nil), append(r.stores, nil)
		r.start(node, disk.NewMem())
	}
	for n := range k + m {
		r.coding.Shards = append(r.coding.Shards, &pb.Shard{Chunk: uint64(FirstShard + n), Version: 1, Replica: &pb.Replica{Node: uint32(n + 1), Address: "host:1"}})
	}
	Must(t, r.stores[0].SetVersion(1, 3, true))
	Must(t, Write(r.stores[0], Chunk(1), 3, 0, content, false))
	return r
}

func (r *codingRig) start(node int, mem *disk.Mem) {
	s, err := store.Open(DirOptions(mem, "/data"))
	Must(r.t, err)
	Must(r.t, s.Identity().Join(Cluster, proto.NodeID(cmp.Or(node, 100)), Capacity, 1)) // 0 is no valid ID
	r.mems[node], r.stores[node] = mem, s
}

func (r *codingRig) Read(_ context.Context, q pipeline.ReadRequest, dst []byte) (int, error) {
	buffers := append([][]byte{dst}, q.More...)
	all := make([]byte, erasure.Size(buffers))
	if q.Sums == nil {
		q.Sums = make([]uint32, chunkfile.CountParts(q.Offset, len(all)))
	}
	n, err := r.stores[q.From.Node].Read(q.Chunk, q.Version, q.Offset, all, q.Sums)
	for _, p := range buffers {
		all = all[copy(p, all):]
	}
	return n, err
}

func (r *codingRig) Write(_ context.Context, w *pipeline.WriteRequest) (err error) {
	if r.onWrite != nil {
		if err := r.onWrite(w); err != nil {
			return err
		}
	}
	s := r.stores[w.Chain[0].Node]
	if len(w.Data) == 0 {
		err = s.Zero(w.Chunk, w.Version, 0, w.Offset, w.Zero, w.Create)
	} else {
		if w.Sums == nil {
			w.Sums = SumsOf(w.Offset, w.Data)
		}
		err = s.Write(w.Chunk, w.Version, 0, w.Offset, w.Data, w.Sums, w.Create)
	}
	if err == nil && w.Sync {
		err = s.Sync(w.Chunk, w.Version)
	}
	return err
}

func (r *codingRig) command(node int, command *pb.NodeCommand) *pb.CommandResult {
	s := &session{agent: New(r.stores[node], Options{Log: slog.New(slog.DiscardHandler), Forget: func(uuid.UUID) {}, Network: transfer.Network{Peers: r, Writer: r}})}
	command.Epoch = 1
	return s.execute(r.t.Context(), command)
}

func (r *codingRig) tryEncode(rate uint64) *pb.CommandResult {
	return r.command(0, &pb.NodeCommand{Command: &pb.NodeCommand_Encode{Encode: &pb.EncodeChunk{Chunk: 1, Version: 3, Coding: r.coding, Rate: rate}}})
}

func (r *codingRig) encode() {
	r.t.Helper()
	result := r.tryEncode(0)
	Must(r.t, proto.FromFailure(result.Failure))
	r.coding = result.Encoded
}

// without is the coding with some shards unavailable.
func (r *codingRig) without(shards ...int) *pb.Coding {
	c := protobuf.CloneOf(r.coding)
	for _, shard := range shards {
		c.Shards[shard].Replica = nil
	}
	return c
}

func (r *codingRig) copy(node int, cmd *pb.CopyChunk) error {
	return proto.FromFailure(r.command(node, &pb.NodeCommand{Command: &pb.NodeCommand_Copy{Copy: cmd}}).Failure)
}

func (r *codingRig) rebuild(node, shard int, v uint64, from *pb.Coding) error {
	return r.copy(node, &pb.CopyChunk{Chunk: uint64(FirstShard + shard), Version: v, Coded: from, Rebuild: true})
}

func (r *codingRig) spare() int { return len(r.stores) - 1 }

func (r *codingRig) stored(node, id int, v proto.Version) []byte {
	r.t.Helper()
	p, err := Read(r.t, r.stores[node], Chunk(id), v, 0, max(len(r.content), chunkfile.BlockSize)+chunkfile.BlockSize)
	Must(r.t, err)
	return p
}

func (r *codingRig) wantDecodable(id int, from *pb.Coding) {
	r.t.Helper()
	Must(r.t, r.copy(r.spare(), &pb.CopyChunk{Chunk: uint64(id), Version: 1, Coded: from}))
	if got := r.stored(r.spare(), id, 1); !bytes.Equal(got, r.content) {
		r.t.Errorf("%d bytes were decoded to %d other ones", len(r.content), len(got))
	}
}

func TestEncodeDecodeAndRebuild(t *testing.T) {
	for _, c := range []struct{ k, m, length int }{
		{4, 2, 0}, {4, 2, chunkfile.BlockSize + 1}, {3, 2, 9*chunkfile.BlockSize - 1}, {2, 3, 4 * chunkfile.BlockSize},
		{2, 1, Capacity}, {2, 1, Capacity - chunkfile.BlockSize - 100}, // the trailer begins or straddles a piece
	} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			r := newCodingRig(t, c.k, c.m, RandomContent(c.length))
			r.encode()
			for node := 1; node <= c.k+c.m; node++ { // they are durable, and need only be verified
				r.start(node, r.mems[node].CrashClone(uint64(node)))
				Must(t, r.rebuild(node, node-1, 1, r.coding))
			}
			r.wantDecodable(2, r.without([]int{1, 0, 2}[:c.m]...))
			for _, shard := range []int{0, c.k - 1, c.k + c.m - 1} {
				Must(t, r.rebuild(r.spare(), shard, 2, r.without(shard)))
				got := r.stored(r.spare(), FirstShard+shard, 2)
				trailer, index, err := erasure.ParseTrailer(got)
				if !bytes.Equal(got, r.stored(shard+1, FirstShard+shard, 1)) || err != nil || index != shard || trailer.Chunk != 1 || trailer.Length != uint64(c.length) {
					t.Errorf("shard %d was rebuilt with %d bytes and the trailer %d %v: %v", shard, len(got), index, trailer, err)
				}
			}
		})
	}
}

func TestHolesStayHolesInShards(t *testing.T) {
	content := make([]byte, 64*chunkfile.BlockSize)
	copy(content[21*chunkfile.BlockSize:], "only this")
	r := newCodingRig(t, 4, 2, content)
	var mu sync.Mutex
	written := 0
	r.onWrite = func(w *pipeline.WriteRequest) error {
		mu.Lock()
		defer mu.Unlock()
		written += len(w.Data)
		return nil
	}
	r.encode()
	if want := 3*chunkfile.BlockSize + 6*erasure.MaxTrailer; written != want {
		t.Errorf("%d bytes were written, want %d", written, want)
	}
	_, before, _ := r.mems[r.spare()].Usage("/data")
	r.wantDecodable(2, r.without(1))
	Must(t, r.rebuild(r.spare(), 5, 1, r.without(5)))
	if _, after, _ := r.mems[r.spare()].Usage("/data"); before-after > 8*chunkfile.BlockSize {
		t.Errorf("a decoded chunk and a rebuilt shard take %d bytes", before-after)
	}
}

func TestEncodingFailsUnlessEveryShardIsRight(t *testing.T) {
	for name, c := range map[string]struct {
		spoil  func(r *codingRig)
		kind   proto.Kind
		blamed uint64
	}{
		"full disk": {func(r *codingRig) { r.mems[2].Inject(disk.Fault{Op: disk.OpWrite, Err: syscall.ENOSPC}) }, proto.NoSpace, FirstShard + 1},
		"wrong parity with valid block checksums": {func(r *codingRig) {
			r.onWrite = func(w *pipeline.WriteRequest) error {
				if w.Chunk == Chunk(FirstShard+2) {
					w.Data, w.Sums = bytes.Repeat([]byte{1}, len(w.Data)), nil
				}
				return nil
			}
		}, proto.DataCorrupt, FirstShard + 2},
		"failed sync": {func(r *codingRig) {
			r.onWrite = func(w *pipeline.WriteRequest) error {
				if w.Sync && w.Chain[0].Node == 1 {
					return proto.IO
				}
				return nil
			}
		}, proto.IO, FirstShard},
		"write to the replica": {func(r *codingRig) {
			r.onWrite = func(*pipeline.WriteRequest) error {
				return Write(r.stores[0], Chunk(1), 3, 7, []byte("late"), false)
			}
		}, proto.WrongVersion, 0},
		"corrupt replica": {func(r *codingRig) { Flip(t, r.mems[0], ChunkFile(1), 9000) }, proto.DataCorrupt, 0},
		"other version":   {func(r *codingRig) { Must(t, r.stores[0].SetVersion(1, 4, false)) }, proto.WrongVersion, 0},
		"same ID twice":   {func(r *codingRig) { r.coding.Shards[1].Chunk = FirstShard }, proto.Invalid, 0},
		"the chunk's ID":  {func(r *codingRig) { r.coding.Shards[1].Chunk = 1 }, proto.Invalid, 0},
		"no address":      {func(r *codingRig) { r.coding = r.without(2) }, proto.Invalid, 0},
		"no coding":       {func(r *codingRig) { r.coding = nil }, proto.NotSupported, 0},
	} {
		r := newCodingRig(t, 2, 1, RandomContent(20_000))
		c.spoil(r)
		result := r.tryEncode(0)
		WantKind(t, name, proto.FromFailure(result.Failure), c.kind)
		if result.Encoded != nil || result.FailedShard != c.blamed {
			t.Errorf("%s: the result is %v", name, result)
		}
	}
}

func TestEncodingNoticesAChangeThatKeepsTheChecksums(t *testing.T) {
	r := newCodingRig(t, 2, 1, crctest.Blocks('O', 4))
	r.onWrite = func(*pipeline.WriteRequest) error {
		return Write(r.stores[0], Chunk(1), 3, 0, crctest.Blocks('N', 1), false)
	}
	WantKind(t, "encode", proto.FromFailure(r.tryEncode(0).Failure), proto.WrongVersion)
}

func TestEncodingCanBeRepeatedAfterAnyWrite(t *testing.T) {
	r := newCodingRig(t, 2, 1, RandomContent(10_000))
	r.encode()
	for allowed := range 7 {
		again := newCodingRig(t, 2, 1, r.content)
		left := make(chan struct{}, allowed)
		again.onWrite = func(*pipeline.WriteRequest) error {
			select {
			case left <- struct{}{}:
				return nil
			default:
				return proto.ChainBroken
			}
		}
		if result := again.tryEncode(0); (result.Failure == nil) != (allowed == 6) {
			t.Errorf("with %d writes: %v", allowed, result)
		}
		again.onWrite = nil
		if again.encode(); !protobuf.Equal(again.coding, r.coding) {
			t.Errorf("after %d writes it is encoded as %v", allowed, again.coding)
		}
		again.wantDecodable(2, again.without(0))
	}
}

func TestADoubtedShardIsVerifiedOrRebuilt(t *testing.T) {
	r := newCodingRig(t, 2, 2, RandomContent(30_000))
	r.encode()
	good, alone := r.stored(1, FirstShard, 1), r.without(1, 2, 3)
	Must(t, r.stores[1].Replicas().MarkAllUnclean(nil, replica.Outdated))
	Must(t, r.rebuild(1, 0, 2, alone))
	if state := r.stores[1].Replicas().State(FirstShard); state.Unclean || state.Version != 2 {
		t.Errorf("a verified shard is %v", state)
	}
	WantKind(t, "an older version", r.rebuild(1, 0, 1, r.coding), proto.WrongVersion)
	for name, spoil := range map[string]func(){
		"other bytes":   func() { Must(t, Write(r.stores[1], Chunk(FirstShard), 2, 5000, []byte("x"), false)) },
		"other trailer": func() { Must(t, Write(r.stores[1], Chunk(FirstShard), 2, uint64(len(good)-9), []byte("x"), false)) },
		"longer":        func() { Must(t, r.stores[1].Zero(Chunk(FirstShard), 2, 0, uint64(len(good)), 1, false)) },
		"flipped bit":   func() { Flip(t, r.mems[1], ChunkFile(FirstShard), 100) },
	} {
		spoil()
		WantKind(t, name+" without sources", r.rebuild(1, 0, 2, alone), proto.Unavailable)
		if _, err := Read(t, r.stores[1], Chunk(FirstShard), 2, 0, len(good)); err == nil {
			t.Errorf("%s: the shard still serves", name)
		}
		Must(t, r.rebuild(1, 0, 2, r.coding))
		if !bytes.Equal(r.stored(1, FirstShard, 2), good) {
			t.Errorf("%s: the shard was not rebuilt", name)
		}
	}
}

func TestAWrongSourceNeverYieldsACopy(t *testing.T) {
	r := newCodingRig(t, 3, 2, RandomContent(40_000))
	r.encode()
	Must(t, Write(r.stores[2], Chunk(FirstShard+1), 1, 123, []byte("wrong"), false))
	WantKind(t, "rebuild", r.rebuild(r.spare(), 0, 1, r.without(0, 4)), proto.DataCorrupt)
	WantKind(t, "decode", r.copy(r.spare(), &pb.CopyChunk{Chunk: 2, Version: 1, Coded: r.without(3, 4)}), proto.DataCorrupt)
	WantKind(t, "too few", r.copy(r.spare(), &pb.CopyChunk{Chunk: 2, Version: 1, Coded: r.without(0, 1, 2)}), proto.Unavailable)
	WantKind(t, "no shard", r.rebuild(r.spare(), 7, 1, r.coding), proto.Invalid)
	if n, left := r.stores[r.spare()].Replicas().Count(), TempFiles(t, r.mems[r.spare()], "/data"); n > 0 || len(left) > 0 {
		t.Errorf("failed copies left %d replicas and %q", n, left)
	}
	r.wantDecodable(2, r.without(0))
	Must(t, r.rebuild(r.spare(), 0, 1, r.without(0)))
	Must(t, r.rebuild(r.spare(), 1, 1, r.coding))              // a move of the wrong one
	Must(t, r.rebuild(r.spare(), 2, 1, r.without(0, 1, 3, 4))) // a move needs no other shard
}

func TestCrashWhileRebuilding(t *testing.T) {
	r := newCodingRig(t, 2, 1, RandomContent(10_000))
	r.encode()
	var crashed []*disk.Mem
	mem := r.mems[r.spare()]
	mem.SetHook(func(disk.Op, string) error {
		crashed = append(crashed, mem.CrashClone(uint64(len(crashed))))
		return nil
	})
	Must(t, r.rebuild(r.spare(), 2, 1, r.without(2)))
	mem.SetHook(nil)
	if len(crashed) < 5 {
		t.Fatalf("%d steps", len(crashed))
	}
	for step, mem := range crashed {
		r.start(r.spare(), mem)
		Must(t, r.rebuild(r.spare(), 2, 1, r.without(2)))
		if !bytes.Equal(r.stored(r.spare(), FirstShard+2, 1), r.stored(3, FirstShard+2, 1)) {
			t.Errorf("the shard is wrong after a crash at step %d", step)
		}
	}
}

func TestEncodingKeepsItsRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, began := newCodingRig(t, 2, 1, RandomContent(40_000)), time.Now()
		Must(t, proto.FromFailure(r.tryEncode(10_000).Failure))
		if took := time.Since(began).Round(time.Millisecond); took != 4*time.Second {
			t.Errorf("it took %v", took)
		}
	})
}

func TestAnUncleanShardCannotBeDeclaredGood(t *testing.T) {
	r := newCodingRig(t, 2, 1, nil)
	Must(t, Write(r.stores[1], Chunk(FirstShard), proto.FirstShardVersion, 0, []byte("part"), true))
	Must(t, r.stores[1].Replicas().MarkAllUnclean(nil, replica.Outdated))
	cmd := &pb.SetVersion{Chunk: FirstShard, Version: uint64(proto.FirstShardVersion.Next()), Stands: true}
	result := r.command(1, &pb.NodeCommand{Command: &pb.NodeCommand_SetVersion{SetVersion: cmd}})
	if WantKind(t, "stands", proto.FromFailure(result.Failure), proto.Invalid); !result.State.Unclean {
		t.Errorf("the shard is %v", result.State)
	}
}

func TestSetVersionCanSync(t *testing.T) {
	r := newCodingRig(t, 2, 1, RandomContent(40_000))
	cmd := &pb.SetVersion{Chunk: 1, Version: 4, Sync: true}
	Must(t, proto.FromFailure(r.command(0, &pb.NodeCommand{Command: &pb.NodeCommand_SetVersion{SetVersion: cmd}}).Failure))
	calls := r.mems[0].Calls(disk.OpSync) + r.mems[0].Calls(disk.OpSyncDir)
	Must(t, r.stores[0].Sync(Chunk(1), 4)) // touches the disk only if something is unsynced
	if r.mems[0].Calls(disk.OpSync)+r.mems[0].Calls(disk.OpSyncDir) != calls {
		t.Error("the replica is not synced")
	}
}
