package invarianttest

import (
	"strings"
	"testing"

	"github.com/distrifs/distrifs/internal/invariant"
)

// Fires fails the test unless fn breaks an invariant whose description contains want.
func Fires(t testing.TB, want string, fn func()) {
	t.Helper()
	defer func() {
		t.Helper()
		switch got := recover().(type) {
		case nil:
			t.Errorf("no invariant broke, want %q", want)
		case invariant.Violation:
			if !strings.Contains(got.Error(), want) {
				t.Errorf("%v; want %q", got, want)
			}
		default:
			panic(got)
		}
	}()
	fn()
}
