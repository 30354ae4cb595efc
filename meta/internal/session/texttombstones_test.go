package session

import (
	"log/slog"
	"reflect"
	"testing"
	"time"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store/storetest"
	"github.com/distrifs/distrifs/proto"
)

const goldenTombstone = "expired-session v1 id=7 applied=300 after=5 at=1700000000"

func TestTombstoneFormat(t *testing.T) {
	want := &Tombstone{
		Tombstone: &state.Tombstone{Session: 7, Applied: 300, At: 1700000000, Incomplete: true},
		text:      &textRecord{id: 9, after: 5},
	}
	if got, ok := parseTombstone(state.SessionInfo{ID: 9, Client: goldenTombstone}); !ok || !reflect.DeepEqual(got, want) {
		t.Errorf("parsed %+v, %v", got, ok)
	}
}

func FuzzTombstone(f *testing.F) {
	f.Add(goldenTombstone)
	f.Add(goldenTombstone + " more")
	f.Fuzz(func(t *testing.T, name string) {
		if got, ok := parseTombstone(state.SessionInfo{Client: name}); ok && got.name() != name {
			t.Errorf("%q is read as %q", name, got.name())
		}
		if _, ok := parseTombstone(state.SessionInfo{Client: clientName(name)}); ok {
			t.Errorf("a client named %q is taken for a tombstone", name)
		}
	})
}

func TestTextTombstoneOutlastsTheTermAndIsPrunedOnlyWhenFenced(t *testing.T) {
	st, log := storetest.NewAtLevel(t, proto.FeatureLevel7), slog.New(slog.DiscardHandler)
	table, ts := NewTable(st, NewClock(time.Now)), LoadTombstones(st, time.Now, log)
	s := mustOpen(t, table)
	table.Remove(s, 0, 0)
	if err := ts.LogExpiry(s, []proto.InodeID{7}, false); err != nil {
		t.Fatal(err)
	}
	if ts.Inherited() || !ts.Retains(7, false) || ts.Retains(8, true) {
		t.Error("the tombstone must retain exactly the session's files")
	}

	ts = LoadTombstones(st, time.Now, log)
	if !NewTable(st, NewClock(time.Now)).GraceOver() {
		t.Error("the tombstone was taken for an absent session")
	}
	if !ts.Inherited() || !ts.Retains(8, true) || ts.Retains(8, false) {
		t.Error("an inherited tombstone must retain all older work and no newer")
	}
	ts.Release(ts.Find(s.ID))
	for _, fenced := range []bool{false, true} {
		ts.Prune(state.Ages{}, time.Hour, func() bool { return fenced })
		if gone := len(logged(st)) == 0; gone != fenced {
			t.Errorf("fenced %v, pruned %v", fenced, gone)
		}
	}
}
