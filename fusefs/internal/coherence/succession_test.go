package coherence

import (
	"testing"

	"github.com/distrifs/distrifs/fusefs/internal/backend"
)

func TestSuccessorKnowsTheFormerDentryOfADirectory(t *testing.T) {
	from, to := backend.Entry{Dir: 2, Name: "a"}, backend.Entry{Dir: 3, Name: "b"}
	d := inheritDentry((&lastDentry{at: from}).handOver())
	d.found(to)
	if former := inheritDentry(d.handOver()).found(to); former != from {
		t.Errorf("the kernel's retry finds %v in the way, want %v", former, from)
	}
}
