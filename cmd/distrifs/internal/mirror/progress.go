package mirror

import (
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/logqueue"
	"github.com/distrifs/distrifs/internal/tools/mirror"
	"github.com/distrifs/distrifs/internal/tools/treesync"
)

const (
	barWidth = 20
	nameCost = 32 << 10 // a name takes about as long as so many bytes

	stalledAfter = 10 * time.Second
)

// progress shows a bar while the meter has a job.
type progress struct {
	meter        treesync.Meter
	sends        bool // the job is a round
	terminalOnly bool
	stop         func()

	mu    sync.Mutex
	line  *output.Progress
	busy  bool      // with a job, at the last look
	done  float64   // then
	moved time.Time // when that last changed
}

func startProgress(sends, terminalOnly bool) *progress {
	p := &progress{sends: sends, terminalOnly: terminalOnly, line: output.NewProgress(terminalOnly)}
	done := make(chan struct{})
	var drawing sync.WaitGroup
	p.stop = sync.OnceFunc(func() {
		close(done)
		drawing.Wait()
		p.above(func() {})
	})
	drawing.Go(func() {
		for tick := time.Tick(100 * time.Millisecond); ; {
			select {
			case <-done:
				return
			case <-tick:
				p.draw()
			}
		}
	})
	return p
}

func (p *progress) attach(opts *mirror.Options) {
	opts.Meter = &p.meter
	opts.Note = func(text string) { p.above(func() { fmt.Fprintln(logqueue.Stderr, "note:", cli.OneLine(text)) }) }
	opts.Waiting = func(what string) {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.line.Show("waiting for " + output.Printable(what))
	}
}

// above erases the bar, so that print starts on an empty line.
func (p *progress) above(print func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.line.End()
	print()
}

func (p *progress) draw() {
	p.mu.Lock()
	defer p.mu.Unlock()
	m := &p.meter
	total := float64(m.TotalBytes.Load()) + nameCost*float64(m.TotalNames.Load())
	done := float64(m.Bytes.Load()) + nameCost*float64(m.Names.Load())
	if work := done + float64(m.Sent.Load()); work != p.done || !p.busy {
		p.done, p.moved = work, time.Now()
	}
	if total > 0 && !p.busy { // a short round shows no bar
		p.line.End()
		p.line = output.NewProgress(p.terminalOnly)
	}
	if p.busy = total > 0; !p.busy {
		return
	}
	share := min(0.99, done/total)
	data := humanize.IBytes(m.Bytes.Load()) + " read"
	if p.sends {
		data = humanize.IBytes(m.Sent.Load()) + " sent"
	}
	if idle := time.Since(p.moved); idle > stalledAfter {
		data += fmt.Sprintf("; waiting for a server for %.0f s", idle.Seconds())
	}
	p.line.Show(fmt.Sprintf("[%-*s] %2.0f%%  %s, %s", barWidth, strings.Repeat("#", int(share*barWidth+0.5)), 100*share, output.Counted(m.Names.Load(), "name"), data))
}
