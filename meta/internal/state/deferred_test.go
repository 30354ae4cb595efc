package state

import "testing"

func deferredSamples() []Command {
	return []Command{&CopyChunksDeferred{CopyChunks{From: 2, To: 3, FromIndex: 4, ToIndex: 5, Count: 6, Size: 7, FromChange: 8}}}
}

func TestADeferredReflinkIsRememberedUntilAWriteIsAnnounced(t *testing.T) {
	f := newFixture(t)
	f.ok(&RaiseFeatureLevel{Level: DeferredReflinkLevel})
	from, _ := f.written("from", 100)
	to, _ := f.written("to", 100)
	before := f.attr(from)
	f.ok(&CopyChunksDeferred{CopyChunks{Header: f.header(root), From: from, To: to, Count: 1, Size: 100, FromChange: before.Change}})
	if after := f.attr(from); after != before {
		t.Errorf("the source changed from %+v to %+v", before, after)
	}
	// A client keeps its locations across a change of its own, so that must not count.
	f.ok(&SetAttr{Header: f.header(root), Inode: from, Set: SetMode, Mode: 0o600})
	golden(t, "testdata/checkpoint19-reflink.golden", checkpointOf(t, f.State))
	if loaded := reload(t, f.State); !UnannouncedReflink(loaded, from) || UnannouncedReflink(loaded, to) {
		t.Error("only the source should be marked")
	}
	if f.ok(&AnnounceWrite{Inode: from}); UnannouncedReflink(f.State, from) {
		t.Error("the mark outlasts the announcement")
	}
}
