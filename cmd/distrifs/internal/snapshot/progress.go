package snapshot

import (
	"fmt"
	"sync"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
)

// progress counts and shows the changes of a clone or restore.
type progress struct {
	mu          sync.Mutex
	line        *output.Progress
	verb        string
	done, total uint64 // total is an estimate, or 0
}

func newProgress(verb string) *progress {
	return &progress{line: output.NewProgress(false), verb: verb}
}

func (p *progress) Waiting(what string) { p.line.Show("waiting for " + output.Printable(what)) }

func (p *progress) Expect(names int) { p.total = uint64(names) }

func (p *progress) Advance() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.done++; p.done > p.total {
		p.line.Show(p.verb + " " + output.Counted(p.done, "name"))
	} else {
		p.line.Show(fmt.Sprintf("%s %s of %s", p.verb, output.Count(p.done), output.Counted(p.total, "name")))
	}
}
