package snapshot

import (
	"os"
	"sync/atomic"
	"time"

	"github.com/schollz/progressbar/v3"
	"golang.org/x/term"
)

// progress counts the names of a clone or restore, and shows a bar on a terminal.
type progress struct {
	names atomic.Uint64
	bar   *progressbar.ProgressBar
}

func newProgress(what string) *progress {
	return &progress{bar: progressbar.NewOptions(-1,
		progressbar.OptionSetWriter(os.Stderr),
		progressbar.OptionSetVisibility(term.IsTerminal(int(os.Stderr.Fd()))),
		progressbar.OptionSetDescription(what),
		progressbar.OptionShowCount(),
		progressbar.OptionThrottle(100*time.Millisecond),
		progressbar.OptionClearOnFinish(),
	)}
}

func (p *progress) Expect(total int) { p.bar.ChangeMax(max(total, 1)) }

func (p *progress) Done() {
	p.names.Add(1)
	_ = p.bar.Add(1) // fails beyond the expected total, which is an estimate
}

// finish erases the bar and returns the count.
func (p *progress) finish() uint64 {
	_ = p.bar.Finish()
	return p.names.Load()
}
