package cost

import (
	"os"
	"runtime/debug"
	"testing"
)

// A sync.Pool keeps its owner, and so a finished test's cluster with its large buffers, for two
// collections. The collector takes that for live memory, and would let the heap grow with each test.
func TestMain(m *testing.M) {
	debug.SetMemoryLimit(1 << 30)
	os.Exit(m.Run())
}
