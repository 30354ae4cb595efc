package commit

import (
	"slices"
	"testing"
	"time"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/proto"
)

const chunkSize = 1 << 20

var before, written = time.Unix(100, 0), time.Unix(200, 0)

// overwritten is a leased file of 8,192 bytes whose first 100 were written and acknowledged.
func overwritten(changes ...func(*State)) *State {
	s := &State{
		ChunkSize: chunkSize, Chunks: []Chunk{{ID: 7, Acked: true, Committed: true}}, End: 100, AckedEnd: 100,
		Mtime: written, MtimeDirty: true, KnownMtime: before,
		Lease: Lease{Generation: 3, Exclusive: true, Size: 8192},
	}
	for _, change := range changes {
		change(s)
	}
	return s
}

func appended(s *State)   { s.End, s.AckedEnd = 9000, 9000 }
func fresh(s *State)      { s.Growth.Chunk, s.Growth.Generation, s.Growth.Syncs = 1, 3, 1 }
func marked(s *State)     { fresh(s); s.Growth.Marked = true }
func timeKnown(s *State)  { s.MtimeDirty = false }
func clean(s *State)      { s.Chunks, s.End, s.AckedEnd, s.MtimeDirty = nil, 0, 0, false }
func unleased(s *State)   { s.Lease = Lease{} }
func newLease(s *State)   { s.Lease.Generation++ }
func newChunk(s *State)   { s.Chunks[0].Committed = false }
func stale(s *State)      { s.Chunks[0].Stale = true }
func inFlight(s *State)   { s.Chunks[0].Acked, s.AckedEnd = false, 0 }
func firstSync(s *State)  { s.Growth.Syncs = 0 }
func longerTail(s *State) { s.Growth.Chunk = 0 }
func nextChunk(s *State) {
	s.Chunks = append(s.Chunks, Chunk{Index: 1, ID: 8, Acked: true, Committed: true})
	s.End, s.AckedEnd = chunkSize+1, chunkSize+1
}

func TestDecide(t *testing.T) {
	type changes = []func(*State)
	for _, tc := range []struct {
		name    string
		why     Reason
		changes changes
		action  Action
		size    uint64
		growing bool
		syncs   int
	}{
		{"nothing is dirty", Sync, changes{clean}, None, 0, false, 0},
		{"flush", Flush, nil, Send, 100, false, 0},
		{"data in flight is left out", Flush, changes{inFlight}, Send, 0, false, 0},
		{"fsync needs the time", Sync, nil, Send, 100, false, 0},

		{"fdatasync of an overwrite", DataSync, nil, None, 100, false, 0},
		{"fdatasync of an append", DataSync, changes{appended}, Send, 9000, false, 0},
		{"fdatasync that fills a hole", DataSync, changes{newChunk}, Send, 100, false, 0},
		{"fdatasync without a lease", DataSync, changes{unleased}, Send, 100, false, 0},

		{"early", BeforeSync, changes{inFlight}, SendEarly, 0, false, 0},
		{"early never has a size", BeforeSync, changes{appended}, SendEarly, 0, false, 0},
		{"early in a new chunk", BeforeSync, changes{newChunk}, None, 0, false, 0},
		{"early in two chunks", BeforeSync, changes{nextChunk}, None, 0, false, 0},
		{"early without a new time", BeforeSync, changes{timeKnown}, None, 0, false, 0},
		{"after an early commit", Sync, changes{timeKnown}, Clean, 100, false, 0},
		{"after an early commit, longer", Sync, changes{timeKnown, appended}, Send, 9000, false, 0},
		{"after an early commit, lease lost", Sync, changes{timeKnown, unleased}, Send, 100, false, 0},

		{"first append", Sync, changes{appended, fresh, firstSync}, Send, 9000, false, 1},
		{"second append", Sync, changes{appended, fresh}, Send, 9000, true, 2},
		{"second append, fdatasync", DataSync, changes{appended, fresh}, Send, 9000, true, 2},
		{"second append, a third is not synced", Sync, changes{appended, fresh, func(s *State) { s.Chunks[0].Unsynced = true }}, Send, 9000, false, 2},
		{"a flush marks nothing", Flush, changes{appended, fresh}, Send, 9000, false, 1},
		{"append to a new chunk", Sync, changes{appended, fresh, newChunk}, Send, 9000, false, 0},
		{"under construction", Sync, changes{appended, marked}, Recoverable, 9000, false, 1},
		{"under construction, overwrite", Sync, changes{marked}, Recoverable, 100, false, 1},
		{"a flush ends it", Flush, changes{clean, marked}, Send, 0, false, 1},
		{"a flush ends it, time known", Flush, changes{timeKnown, marked}, Send, 100, false, 1},
		{"the next chunk ends it", Sync, changes{nextChunk, marked}, Send, chunkSize + 1, false, 0},
		{"a new lease ends it", Sync, changes{appended, marked, newLease}, Send, 9000, false, 0},
		{"a lost lease ends it", Sync, changes{appended, marked, unleased}, Send, 9000, false, 0},
		{"a stale chunk ends it", Sync, changes{appended, marked, stale}, Send, 9000, false, 0},
		{"longer replicas end it", Sync, changes{appended, marked, longerTail}, Send, 9000, false, 0},
	} {
		p := Decide(overwritten(tc.changes...), tc.why)
		if p.Action != tc.action || p.Size != tc.size || p.Growing != tc.growing || p.Syncs != tc.syncs {
			t.Errorf("%s: %+v, want action %d, size %d, growing %v, syncs %d", tc.name, p, tc.action, tc.size, tc.growing, tc.syncs)
		}
	}
}

func TestEarlyCommitAppliesWithinTheFile(t *testing.T) {
	p := Decide(overwritten(appended, inFlight), BeforeSync)
	if p.Within != 9000 || !p.Mtime.Equal(written) || len(p.Chunks) != 0 {
		t.Errorf("%+v", p)
	}
}

func TestSizeAndTimeComeWithTheLastBatch(t *testing.T) {
	s := overwritten(appended)
	for k := range uint64(maxChunks) {
		s.Chunks = append(s.Chunks, Chunk{Index: k + 1, ID: proto.ChunkID(k + 8), Acked: true})
	}
	if p := Decide(s, Sync); p.Action != Send || p.Final || len(p.Chunks) != maxChunks || p.Size != 0 || !p.Mtime.Equal(before) {
		t.Errorf("first batch: action %d, final %v, %d chunks, size %d, time %v", p.Action, p.Final, len(p.Chunks), p.Size, p.Mtime)
	}
	s.Chunks = s.Chunks[maxChunks:]
	if p := Decide(s, Flush); !p.Final || len(p.Chunks) != 1 || p.Size != 9000 || !p.Mtime.Equal(written) {
		t.Errorf("last batch: %+v", p)
	}
}

func TestBlocks(t *testing.T) {
	const whole = chunkSize / 512
	inSecond := func(end int64) func(*State) {
		return func(s *State) { s.Chunks[0].Index, s.AckedEnd = 1, chunkSize+end }
	}
	for _, tc := range []struct {
		name         string
		state        *State
		size, blocks uint64
		want         uint64
		ok           bool
	}{
		{"a new small file", overwritten(newChunk), 0, 0, 8, true},
		{"a hole stays one", overwritten(clean), 5000, 0, 0, true},
		{"an overwrite", overwritten(), 3 * chunkSize, whole, whole, true},
		{"an append in the last chunk", overwritten(inSecond(5000)), chunkSize + 1, whole + 8, whole + 16, true},
		{"an append into the next chunk", overwritten(inSecond(5000)), chunkSize, whole, 0, false},
		{"a new chunk in a large file", overwritten(newChunk), 3 * chunkSize, whole, 0, false},
		{"a stale chunk in a large file", overwritten(stale), 3 * chunkSize, whole, 0, false},
	} {
		p := Decide(tc.state, Flush)
		if got, ok := p.Blocks(&fstypes.Attr{Size: tc.size, Blocks: tc.blocks}); got != tc.want || ok != tc.ok {
			t.Errorf("%s: %d, %v, want %d, %v", tc.name, got, ok, tc.want, tc.ok)
		}
	}
}

func TestNewBlocksAreCommitted(t *testing.T) {
	fillsHole := func(s *State) { s.Written = blockset.Set{{Start: 0, End: 1}, {Start: 9, End: 10}} }
	want := blockset.Set{{Start: 0, End: 1}} // the other is beyond the acknowledged data
	if p := Decide(overwritten(fillsHole, inFlight), BeforeSync); p.Action != SendEarly || !slices.Equal(p.Written, want) {
		t.Errorf("before a sync: %+v", p)
	}
	if p := Decide(overwritten(fillsHole, timeKnown), Flush); p.Action != Send || !slices.Equal(p.Written, want) {
		t.Errorf("after the time was set: %+v", p)
	}
	if p := Decide(overwritten(fillsHole), DataSync); p.Action != None {
		t.Errorf("fdatasync waits for the master: %+v", p)
	}
}

func TestPredict(t *testing.T) {
	file := func(size, chunkBlocks uint64, set blockset.Set, known bool) fstypes.Attr {
		attr := fstypes.Attr{Size: size}
		fstypes.SetBlocks(&attr, chunkBlocks, set.Count()*blockset.Units)
		fstypes.SetBlockMap(&attr, set, known)
		return attr
	}
	second := blockset.Set{{Start: 1, End: 2}}
	for _, tc := range []struct {
		name     string
		attr     fstypes.Attr
		want     uint64
		sent, ok bool
	}{
		{"a dense file", file(0, 0, nil, false), 8, false, true},
		{"a file becomes sparse", file(chunkSize, 0, nil, false), 8, true, true},
		{"a sparse file gains a block", file(chunkSize, chunkSize/512, second, true), 16, true, true},
		{"a file becomes dense", file(8192, 16, second, true), 16, true, true},
		{"an unknown map", file(8192, 16, second, false), 8, false, false},
	} {
		p := Decide(overwritten(newChunk, func(s *State) { s.Written = blockset.Set{{Start: 0, End: 1}} }), Flush)
		written, ok := p.Predict(&tc.attr)
		if tc.attr.Blocks != tc.want || (written != nil) != tc.sent || ok != tc.ok {
			t.Errorf("%s: %d blocks, sent %x, %v", tc.name, tc.attr.Blocks, written, ok)
		}
	}
}
