package replica_test

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"testing"

	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/chunk/internal/transfer"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

var boots int

// reboot cuts the power, flips bits on the disk and starts the store again.
func (h *holder) reboot(t *testing.T, flips ...int64) *holder {
	h.mem = h.mem.CrashClone(1)
	for _, at := range flips {
		Flip(t, h.mem, ChunkFile(1), at)
	}
	file, err := h.mem.OpenFile(ChunkFile(1), os.O_RDWR, 0)
	Must(t, err)
	Must(t, file.Sync())
	Must(t, file.Close())
	o := DirOptions(h.mem, "/data")
	boots++
	o.Boot = fmt.Sprint("boot ", boots)
	h.Store, err = store.Open(o)
	Must(t, err)
	return h
}

func (h *holder) witness() replica.Source {
	return transfer.LocalSource(h.Store, Chunk(1), h.version|replica.AsWitness)
}

func (h *holder) state() *pb.ReplicaState { return h.Replicas().State(1) }

func TestTornBlocksStayTornUntilTheReplicaIsChosen(t *testing.T) {
	h := newHolder(t, 3, RandomContent(50_000)).reboot(t).reboot(t, 9000)
	for _, step := range []func(){
		func() {},
		func() { Must(t, h.Replicas().SyncIdle(0, 1)) },
		func() { Must(t, h.AdoptUnclean(1, 4)) },
		func() { Must(t, h.Close()) },
	} {
		step()
		if st := h.reboot(t).state(); !st.Torn || !st.Unclean || st.Corrupt {
			t.Fatalf("after a power cut: %v", st)
		}
	}
	_, err := Read(t, h.Store, Chunk(1), 4, 0, 4096)
	WantKind(t, "a client's read", err, proto.NoReplica)
	_, err = Read(t, h.Store, Chunk(1), 4|replica.AsWitness, 0, 8192)
	Must(t, err)
	_, err = Read(t, h.Store, Chunk(1), 4|replica.AsWitness, 0, 8193)
	WantKind(t, "a witness's read of the torn block", err, proto.DataCorrupt)
	WantKind(t, "a write", Write(h.Store, Chunk(1), 4|replica.AsWitness, 0, []byte("x"), false), proto.WrongVersion)

	Must(t, h.MakeAuthoritative(1, 5))
	if st := h.reboot(t).state(); st.Torn {
		t.Errorf("after it was chosen: %v", st)
	}
}

// unreachable is a witness whose network fails after it has sent its checksums.
type unreachable struct{ replica.Source }

func (unreachable) Read(context.Context, uint64, []byte, []uint32) (int, error) {
	return 0, proto.Unavailable
}

func TestMendTorn(t *testing.T) {
	content := RandomContent(50_000)
	flipped := bytes.Clone(content)
	flipped[9000] ^= 1
	other := func(content []byte, flips ...int64) replica.Source {
		return newHolder(t, 3, content).reboot(t, flips...).witness()
	}
	older := bytes.Clone(content)
	older[9001] ^= 1
	old := newHolder(t, 3, content)
	Must(t, old.Replicas().MarkAllUnclean(nil, replica.Outdated))
	type sources = []replica.Source
	for name, c := range map[string]struct {
		flips     []int64
		witnesses sources
		want      []byte
		torn      bool
		fails     proto.Kind
	}{
		"each block is intact somewhere":  {[]int64{5, 9000, 49_999}, sources{other(content, 6, 30_000), other(content, 9001, 49_998)}, content, false, 0},
		"an intact block beats two alike": {[]int64{9000}, sources{other(content, 9000), other(content)}, content, false, 0},
		"two are alike":                   {[]int64{9000}, sources{other(content, 9001), other(content, 9000)}, flipped, false, 0},
		"only its checksum was lost":      {[]int64{9000}, sources{other(content), other(flipped)}, flipped, false, 0},
		"a witness ends before it":        {[]int64{9000, 30_000}, sources{other(content[:5000])}, content[:8192], false, 0},
		"a witness ends within it":        {[]int64{9000}, sources{other(content[:5000]), other(content[:8500])}, content[:8500], false, 0},
		"all differ":                      {[]int64{5, 9000}, sources{other(content, 9001), other(content, 9002)}, flipped, true, 0},
		"no witness":                      {[]int64{9000}, nil, flipped, true, 0},
		"an old copy is no witness":       {[]int64{9000}, sources{old.witness()}, flipped, true, 0},
		"a lagging one has the checksum":  {[]int64{9000}, sources{replica.Lagging(other(content))}, content, false, 0},
		"lagging ones have other bytes":   {[]int64{9000}, sources{replica.Lagging(other(older)), replica.Lagging(other(content[:5000]))}, flipped, true, 0},
		"the network fails":               {[]int64{9000}, sources{unreachable{other(content)}}, flipped, true, proto.Unavailable},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHolder(t, 3, content).reboot(t, c.flips...)
			WantKind(t, "mend", h.Replicas().MendTorn(t.Context(), 1, 3, c.witnesses), c.fails)
			if st := h.state(); st.Torn != c.torn || !st.Unclean {
				t.Errorf("afterwards: %v", st)
			}
			Must(t, h.MakeAuthoritative(1, 4))
			Must(t, h.Replicas().SyncIdle(0, 1))
			if got := MustRead(t, AcceptUnclean(t, h.reboot(t).Store), 4); !bytes.Equal(got, c.want) || h.state().Torn {
				t.Errorf("%d bytes that are not the %d expected: %v", len(got), len(c.want), h.state())
			}
		})
	}
}

// Of a block's first write, one disk has kept only the data and the other only the checksum.
func TestMendTornUndoesAFirstWrite(t *testing.T) {
	holes := append(make([]byte, 8192), 1)
	written := bytes.Clone(holes)
	written[5000] = 1
	h, other := newHolder(t, 3, holes).reboot(t, 5000), newHolder(t, 3, written).reboot(t, 5000)
	Must(t, h.Replicas().MendTorn(t.Context(), 1, 3, []replica.Source{other.witness()}))
	if st := h.state(); st.Torn || !bytes.Equal(MustRead(t, AcceptUnclean(t, h.Store), 3), holes) {
		t.Errorf("the block is not a hole again: %v", st)
	}
}

func TestOldCopyIsRememberedUntilItIsResynced(t *testing.T) {
	content := RandomContent(50_000)
	h := newHolder(t, 3, content[:20_000])
	h.Identity().LearnLevel(proto.OldestLevel)
	h.Identity().StoreLevel()
	Must(t, h.reboot(t).HandleRollback(h.Identity().Incarnation()))
	source := newHolder(t, 4, content).source()
	for _, step := range []func(){
		func() {},
		func() { Must(t, h.Close()) },
		func() { Must(t, h.Replicas().MarkAllUnclean(nil, replica.Unsynced)) },
		func() {
			Must(t, h.Replicas().Find(1).ResyncWrite(func() error { return nil }))
			Must(t, h.Replicas().SyncIdle(0, 1))
		},
	} {
		step()
		if st := h.reboot(t).state(); !st.Outdated || !st.Unclean || st.Complete {
			t.Fatalf("after a restart: %v", st)
		}
	}
	Must(t, h.Resync(t.Context(), 1, 4, source))
	if st := h.reboot(t).state(); st.Outdated || st.Version != 4 {
		t.Errorf("after the resync: %v", st)
	}
}

// An older release, to which the cluster may yet be rolled back, would refuse the flag.
func TestOldCopyIsNotStoredBelowItsFeatureLevel(t *testing.T) {
	h := newHolder(t, 3, RandomContent(5000))
	Must(t, h.HandleRollback(h.Identity().Incarnation()))
	if before, after := h.state(), h.reboot(t).state(); !before.Outdated || after.Outdated || !after.Unclean {
		t.Errorf("%v, and after a restart %v", before, after)
	}
}

func TestLoserOfAGuessIsKeptWhileThereIsSpace(t *testing.T) {
	content := RandomContent(50_000)
	for name, c := range map[string]struct {
		flips    []int64
		crowded  bool
		wantKept int
	}{"differs": {[]int64{9000}, false, 1}, "equal": {nil, false, 0}, "little space": {[]int64{9000}, true, 0}} {
		h := newHolder(t, 3, content).reboot(t, c.flips...)
		if c.crowded {
			Must(t, disk.ReplaceFile(h.mem, "/filler", bytes.Repeat([]byte{1}, 19<<20), disk.PrivateFile))
			h.mem.SetCapacity(21 << 20)
			RefreshAll(h.Store)
		}
		Must(t, h.Resync(t.Context(), 1, 4, replica.WithAgreement(newHolder(t, 4, content).source(), pb.Agreement_AGREEMENT_GUESSED)))
		if kept := h.Volumes()[0].CountQuarantined(); kept != c.wantKept || !bytes.Equal(MustRead(t, h.Store, 4), content) {
			t.Errorf("%s: %d files in quarantine, want %d; state %v", name, kept, c.wantKept, h.state())
		}
	}
}
