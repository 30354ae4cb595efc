package consensus

import (
	"maps"
	"testing"
)

const goldenRenumbering = `"a:1" "b:1" 7
"c:1" "d:1" 18446744073709551615
`

func unbound() Renumbering {
	return Renumbering{"a:1": {To: "b:1"}, "c:1": {To: "d:1"}, "e:1": {To: "f:1"}}
}

func TestStoredRenumbering(t *testing.T) {
	r := unbound()
	r.Recall(goldenRenumbering + `"e:1" "elsewhere:1" 9` + "\n")
	if want := (Renumbering{"a:1": {"b:1", 7}, "c:1": {"d:1", Nobody}, "e:1": {To: "f:1"}}); !maps.Equal(r, want) {
		t.Errorf("got %v, want %v", r, want)
	}
	if got := r.Record(); got != goldenRenumbering {
		t.Errorf("it is stored as %q", got)
	}
}

// A stored record binds pairs, but never adds or redirects one.
func FuzzStoredRenumbering(f *testing.F) {
	f.Add(goldenRenumbering)
	f.Fuzz(func(t *testing.T, text string) {
		r := unbound()
		if r.Recall(text); !maps.EqualFunc(r, unbound(), func(a, b Move) bool { return a.To == b.To }) {
			t.Errorf("%q gives %v", text, r)
		}
	})
}
