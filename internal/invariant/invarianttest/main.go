package invarianttest

import (
	"flag"
	"testing"

	"github.com/distrifs/distrifs/internal/invariant"
)

// Main runs a package's tests with invariants checked, unless benchmarks are run too.
func Main(m *testing.M) {
	if flag.Parse(); flag.Lookup("test.bench").Value.String() == "" {
		invariant.Enable()
	}
	m.Run()
}
