package output

import (
	"fmt"
	"os"
	"sync"
	"time"

	"golang.org/x/term"

	"github.com/distrifs/distrifs/internal/logqueue"
)

// How often Progress shows a line. A job that is done sooner shows none.
const (
	terminalProgress = 250 * time.Millisecond
	loggedProgress   = 5 * time.Second
)

// Progress shows how far a long job is on standard error: in one changing line on a terminal, and
// otherwise in an occasional one. Its methods may be called from any goroutine.
type Progress struct {
	terminal, silent bool

	mu    sync.Mutex
	drawn bool
	last  time.Time
}

// NewProgress begins a job. With terminalOnly it writes nothing to a file or pipe.
func NewProgress(terminalOnly bool) *Progress {
	terminal := term.IsTerminal(int(os.Stderr.Fd()))
	return &Progress{terminal: terminal, silent: terminalOnly && !terminal, last: time.Now()}
}

// Show may print a line.
func (p *Progress) Show(text string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch since := time.Since(p.last); {
	case p.terminal && since >= terminalProgress:
		fmt.Fprintf(logqueue.Stderr, "\r%s\033[K", text)
		p.last, p.drawn = time.Now(), true
	case !p.terminal && !p.silent && since >= loggedProgress:
		fmt.Fprintln(logqueue.Stderr, text)
		p.last = time.Now()
	}
}

// Counting returns a function that shows a number of names, after a verb.
func (p *Progress) Counting(verb string) func(uint64) {
	return func(n uint64) { p.Show(verb + " " + Counted(n, "name")) }
}

// End erases the line on a terminal.
func (p *Progress) End() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.drawn {
		fmt.Fprint(logqueue.Stderr, "\r\033[K")
		p.drawn = false
	}
}
