package chunkmap

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/proto"
)

func TestLocationsAreBounded(t *testing.T) {
	m := New(nil, nil, 0)
	for ino := range proto.InodeID(100) {
		for index := range uint64(1000) {
			m.Put(ino, index, Location{Chunk: 1, Committed: true})
		}
	}
	if m.total > m.maxLocations {
		t.Errorf("%d locations", m.total)
	}
	if _, ok := m.Get(99, 999); !ok {
		t.Error("the newest was forgotten")
	}
	if _, ok := m.Get(0, 0); ok {
		t.Error("the oldest was kept")
	}
	for index := range uint64(2 * m.maxLocations) { // one huge file
		m.Put(7, index, Location{Chunk: 1, Committed: true})
	}
	if m.total > m.maxLocations || m.files.Len() != 1 {
		t.Errorf("%d locations of %d files", m.total, m.files.Len())
	}
	for ino := range proto.InodeID(2 * minFiles) {
		m.Observe(ino, 1, m.Stamp())
	}
	if m.files.Len() > minFiles {
		t.Errorf("%d files", m.files.Len())
	}
}

func TestHolesAreForgottenSoon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := New(nil, nil, 0)
		m.Put(1, 0, Location{})
		m.Put(1, 1, Location{Chunk: 5, Fresh: true}) // assigned, not committed
		m.Put(1, 2, Location{Chunk: 6, Committed: true})
		for _, index := range []uint64{0, 1, 2} {
			if _, ok := m.Get(1, index); !ok {
				t.Errorf("%d is not there", index)
			}
		}
		time.Sleep(uncommittedTTL + time.Nanosecond)
		for index, want := range []bool{false, false, true} {
			if _, ok := m.Get(1, uint64(index)); ok != want {
				t.Errorf("%d is there: %v", index, ok)
			}
		}
		if loc, ok := m.Take(1, 1); !ok || loc.Chunk != 5 {
			t.Error("a writer lost its chunk")
		}
		if _, ok := m.Take(1, 1); ok {
			t.Error("it is fresh for the next writer, too")
		}
		if _, ok := m.Take(1, 0); ok {
			t.Error("a hole to write to")
		}
	})
}

func TestVersionsOnlyGrow(t *testing.T) {
	m := New(nil, nil, 0)
	m.Put(1, 0, Location{Chunk: 5, Version: 3, Committed: true})
	m.Put(1, 0, Location{Chunk: 5, Version: 2})
	if loc, _ := m.Get(1, 0); loc.Version != 3 {
		t.Errorf("version %d", loc.Version)
	}
	m.Drop(1, 0, Location{Chunk: 5, Version: 2}) // of an older one
	if _, ok := m.Get(1, 0); !ok {
		t.Error("a newer location was dropped")
	}
	m.Drop(1, 0, Location{Chunk: 5, Version: 3})
	if _, ok := m.Get(1, 0); ok || m.total != 0 {
		t.Error("it was not dropped")
	}
}

func TestForeignChangeDropsLocations(t *testing.T) {
	m := New(nil, nil, 0)
	m.SetChange(1, 1)
	m.Put(1, 0, Location{Chunk: 5, Committed: true})
	m.ObserveOwn(1, 2)
	if _, ok := m.Get(1, 0); !ok || !m.Observe(1, 2, m.Stamp()) {
		t.Error("after an own change")
	}
	if m.Observe(1, 4, m.Stamp()) {
		t.Error("a foreign change was not seen")
	}
	if _, ok := m.Get(1, 0); ok {
		t.Error("the location of before the change is there")
	}
	if m.Observe(1, 3, m.Stamp()) || !m.Observe(1, 4, m.Stamp()) {
		t.Error("an answer that was overtaken counted")
	}
}

func TestRepliesFromBeforeAnInvalidationAreIgnored(t *testing.T) {
	for _, evict := range []bool{false, true} {
		m := New(nil, nil, 0)
		stamp, loc := m.Stamp(), Location{Chunk: 5, Committed: true}
		m.Invalidate(1, 0, 1)
		for ino := proto.InodeID(2); evict && ino < minFiles+2; ino++ {
			m.SetChange(ino, 1)
		}
		m.Fill(stamp, 1, 0, loc)
		m.FillFirst(1, First{loc, stamp, 1})
		if _, ok := m.Get(1, 0); ok {
			t.Errorf("evicted %v: an old reply was cached", evict)
		}
		m.Fill(m.Stamp(), 1, 0, loc)
		if _, ok := m.Get(1, 0); !ok {
			t.Errorf("evicted %v: a new reply was not cached", evict)
		}
	}
}

func TestAnOpenLearnsOfAChangeThatWasObservedBefore(t *testing.T) {
	m := New(nil, nil, 0)
	m.SetChange(1, 5)
	open := func(change uint64, want bool, when string) {
		t.Helper()
		if _, got := m.ObserveAtOpen(1, change, m.Stamp()); got != want {
			t.Errorf("%s, the file is the same: %v", when, got)
		}
	}
	m.ObserveOwn(1, 6)
	open(6, true, "after an own change")
	m.FillFirst(1, First{Stamp: m.Stamp(), Change: 7})
	open(7, false, "after a lookup has found a change")
	m.Observe(1, 8, m.Stamp())
	open(8, false, "after an open file has found a change")
	open(8, true, "at the next open")
}

func TestSharedChunksAreNotTaken(t *testing.T) {
	m := New(nil, nil, 0)
	m.Put(1, 0, Location{Chunk: 5, Committed: true, Shared: true})
	m.Put(1, 0, Location{Chunk: 5, Committed: true})
	if _, ok := m.Take(1, 0); ok {
		t.Error("a writer got a shared chunk")
	}
}

func TestTakeNeedsTheRightToWrite(t *testing.T) {
	read := proto.ChunkToken{byte(proto.RightRead)}
	for loc, want := range map[*Location]bool{
		{}:                true,
		{ReadToken: read}: false,
		{ReadToken: read, ChainToken: proto.ChunkToken{byte(proto.RightSync)}}:  false,
		{ReadToken: read, ChainToken: proto.ChunkToken{byte(proto.RightWrite)}}: true,
	} {
		m := newMap(&fakeMaster{})
		loc.Chunk, loc.Committed = 7, true
		m.Put(1, 0, *loc)
		if _, ok := m.Take(1, 0); ok != want {
			t.Errorf("rights %d and %d: taken is %v", loc.ReadToken.Right(), loc.ChainToken.Right(), ok)
		}
	}
}

// A lookup's location waits in the lease until the file is opened, perhaps long after a write has
// replaced the chunk by its clone.
func TestReplacedChunkDoesNotComeBack(t *testing.T) {
	shared, clone := Location{Chunk: 5, Committed: true, Shared: true}, Location{Chunk: 6, Committed: true}
	for name, forget := range map[string]func(*Map){
		"cached":  func(*Map) {},
		"failed":  func(m *Map) { m.Drop(1, 0, clone) },
		"changed": func(m *Map) { m.SetChange(1, 0) },
		"evicted": func(m *Map) { m.files.RemoveOldest() },
	} {
		for how, learn := range map[string]func(*Map){
			"assigned":  func(m *Map) { m.Fill(m.Stamp(), 1, 0, clone) },
			"committed": func(m *Map) { m.Put(1, 0, clone) },
		} {
			m := New(nil, nil, 0)
			m.SetChange(1, 7)
			old := First{Location: shared, Stamp: m.Stamp(), Change: 7}
			learn(m)
			forget(m)
			m.FillFirst(1, old)
			if loc, _ := m.Get(1, 0); loc.Chunk == shared.Chunk {
				t.Errorf("the clone was %s and %s: got the original", how, name)
			}
		}
	}
}

func TestEveryLeasedFileKeepsItsRecord(t *testing.T) {
	const leases = 2 * minFiles
	m := New(nil, nil, leases)
	for pass := range 2 {
		for ino := range proto.InodeID(leases) {
			if _, unchanged := m.ObserveAtOpen(ino, 1, m.Stamp()); unchanged != (pass == 1) {
				t.Fatalf("pass %d: file %d counts as unchanged: %v", pass, ino, unchanged)
			}
		}
	}
}
