package rawjson

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/distrifs/distrifs/internal/printable"
)

type sample struct {
	Path  string     `json:"path"`
	Size  uint64     `json:"size"`
	Rows  [][]string `json:"rows,omitempty"`
	Inner []sample   `json:"inner,omitempty"`
}

func TestOnlyInvalidNamesGetASibling(t *testing.T) {
	for _, name := range []string{"caf\xe9", printable.Valid("caf\xe9")} {
		got, err := Marshal(map[string]any{"a": []any{sample{Path: name}, sample{Path: "caf\uFFFD"}}, "b": []string{"<", name}})
		const want = `{"a":[{"path":"caf�","path_base64":"Y2Fm6Q==","size":0},{"path":"caf�","size":0}],` +
			`"b":["\u003c","caf�"],"b_base64":["PA==","Y2Fm6Q=="]}`
		if strings.ReplaceAll(string(got), `\ufffd`, "�") != want || err != nil {
			t.Errorf("%q: got %s, %v", name, got, err)
		}
	}
}

func FuzzRoundTrip(f *testing.F) {
	for _, name := range []string{"", "a", "caf\xe9", "\xff\xfe\uFFFD", "\xed\xb3\xa9", "<\u2028\n\\\"_base64"} {
		f.Add(name)
	}
	f.Fuzz(func(t *testing.T, name string) {
		_ = Unmarshal([]byte(name), new(sample)) // must not panic
		name = strings.ReplaceAll(name, "\x00", "")
		in := sample{name, 1<<64 - 1, [][]string{{"x", name}, {}}, []sample{{Path: name}}}
		text, err := MarshalIndent(in, "")
		var out, lossy, wantLossy sample
		if err != nil || Unmarshal(text, &out) != nil || !reflect.DeepEqual(in, out) {
			t.Fatalf("%q came back as %q from %s: %v", name, out.Path, text, err)
		}
		plain, _ := json.MarshalIndent(in, "", "  ")
		if json.Unmarshal(text, &lossy) != nil || json.Unmarshal(plain, &wantLossy) != nil || !reflect.DeepEqual(lossy, wantLossy) ||
			utf8.ValidString(name) && string(text) != string(plain) {
			t.Errorf("got %s, where encoding/json gives %s", text, plain)
		}
	})
}
