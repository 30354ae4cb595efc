package output

import (
	"io"
	"os"
	"sync/atomic"
	"time"

	"github.com/schollz/progressbar/v3"
	"golang.org/x/term"
)

// Bar is a progress bar of bytes. Its methods may be called from any goroutine.
type Bar struct {
	bar   *progressbar.ProgressBar // nil: not on a terminal
	total int64
}

// NewBar returns a bar that is drawn only if it is wanted and out is a terminal.
func NewBar(out *os.File, verb string, wanted bool) *Bar {
	if !wanted || !term.IsTerminal(int(out.Fd())) {
		return &Bar{}
	}
	return shownBar(out, verb)
}

func shownBar(out io.Writer, verb string) *Bar {
	return &Bar{bar: progressbar.NewOptions64(0,
		progressbar.OptionSetWriter(out),
		progressbar.OptionSetDescription(verb),
		progressbar.OptionShowBytes(true),
		progressbar.OptionUseIECUnits(true),
		progressbar.OptionFullWidth(),
		progressbar.OptionThrottle(100*time.Millisecond),
		progressbar.OptionClearOnFinish(),
	)}
}

// Shown reports whether the bar is drawn.
func (p *Bar) Shown() bool { return p.bar != nil }

// Expect raises the number of bytes to come. It is called before any of them, and only if Shown.
func (p *Bar) Expect(bytes int64) {
	p.total += bytes
	p.bar.ChangeMax64(p.total)
}

// File returns a function that records how many bytes of one file are done. One goroutine at a time
// may call it, and a lower count is ignored.
func (p *Bar) File() func(done int64) {
	if p.bar == nil {
		return func(int64) {}
	}
	p.bar.StartWithoutRender() // or the first bytes would seem to have taken no time
	var shown atomic.Int64
	return func(done int64) {
		if before := shown.Load(); done > before {
			shown.Store(done)
			p.bar.Add64(done - before)
		}
	}
}

// Clear erases the bar before a message. The next update redraws it.
func (p *Bar) Clear() {
	if p.bar != nil {
		p.bar.Clear()
	}
}

// Finish erases the bar for good.
func (p *Bar) Finish() {
	if p.bar != nil {
		p.bar.Finish()
	}
}
