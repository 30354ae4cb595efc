package session

import (
	"reflect"
	"testing"

	"github.com/distrifs/distrifs/meta/state"
)

const goldenTombstone = "expired-session v1 id=7 applied=300 after=5 at=1700000000"

func TestTombstoneFormat(t *testing.T) {
	want := &Tombstone{record: 9, session: 7, applied: 300, after: 5, at: 1700000000}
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
