package state

import (
	"fmt"
	"slices"
	"testing"

	"github.com/distrifs/distrifs/internal/footprint"
	"github.com/distrifs/distrifs/proto"
)

// nextIndex gives the following commands a higher log index, and returns the present one.
func (f *fixture) nextIndex() uint64 {
	f.applied++
	return f.applied - 1
}

func TestWrittenFilesAreNeverForgotten(t *testing.T) {
	f := newFixture(t)
	f.ok(&RaiseFeatureLevel{Level: WrittenLevel})
	f.written("cold", 1)
	since := f.nextIndex()
	ino, _ := f.written("f", 1)
	later := f.nextIndex()
	f.written("last", 1)
	golden(t, "testdata/checkpoint20-written.golden", checkpointOf(t, f.State))
	if got := WritesOf(reload(t, f.State)).Since(since); !slices.Equal(got, slotsOf(ino, ino+1)) {
		t.Errorf("written: %v", got)
	}

	for i := range writtenGroup {
		f.make(root, proto.RootInode, fmt.Sprint(i), typeFile|0o644)
	}
	busy, _ := f.written("busy", 1)
	for range maxRecentWrites {
		f.nextIndex()
		f.ok(&Commit{Header: f.header(root), Inode: busy, Size: 1})
	}
	s := reload(t, f.State)
	if got := (footprint.Footprint{WritesOf(s).Since(later)}); !got.Covers(footprint.Cached, ino+1) || len(s.written.recent) > maxRecentWrites {
		t.Errorf("after %d commits: %v", len(s.written.recent), got)
	}
	if got := WritesOf(s).Since(f.Applied() - 1); !slices.Equal(got, slotsOf(busy)) {
		t.Errorf("by the last commit: %v", got)
	}
}

func TestExpiredSessionMayHaveWrittenItsFootprint(t *testing.T) {
	f := newFixture(t)
	f.ok(&RaiseFeatureLevel{Level: WrittenLevel})
	ino, _ := f.written("f", 1)
	f.written("other", 1)
	id := f.ok(&OpenSession{}).Session
	f.ok(&SetFootprint{Session: id, Footprint: footprint.Footprint{footprint.Written: slotsOf(ino)}})
	since := f.nextIndex()
	f.ok(&ExpireSession{Session: id, Incomplete: true})
	if got := WritesOf(f.State).Since(since); !slices.Equal(got, slotsOf(ino)) {
		t.Errorf("written: %v", got)
	}
}

func TestChunksOfARemovedFileAreFoundInItsSnapshot(t *testing.T) {
	f := newFixture(t)
	f.ok(&RaiseFeatureLevel{Level: WrittenLevel})
	ino, chunks := f.written("f", 1)
	f.snapshot(0, "s")
	f.remove(proto.RootInode, "f")
	if got, _ := WritesOf(f.State).ChunksOn(chunks[0].Chain[0], ino.Slot()); !slices.Equal(got, []proto.ChunkID{chunks[0].ID}) {
		t.Errorf("found %v", got)
	}
}
