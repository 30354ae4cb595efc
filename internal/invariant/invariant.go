package invariant

import (
	"fmt"
	"sync/atomic"
)

var (
	linked  string // set by the linker, which unlike a build tag compiles nothing again
	enabled = linked != ""
	hint    atomic.Value // a string
)

// Enabled reports whether invariants are checked.
func Enabled() bool { return Always || enabled }

// Enable turns the checks on. Only tests call it, before they start any goroutine.
func Enable() { enabled = true }

// SetHint adds a line to later violations, such as the command that replays a seed.
func SetHint(line string) { hint.Store(line) }

// Violation is the value that Fail panics with.
type Violation string

func (v Violation) Error() string { return string(v) }

// Fail panics with a description of a broken invariant.
func Fail(format string, args ...any) {
	text := "broken invariant: " + fmt.Sprintf(format, args...)
	if line, _ := hint.Load().(string); line != "" {
		text += "\n" + line
	}
	panic(Violation(text))
}
