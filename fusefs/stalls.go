package fusefs

import (
	"cmp"
	"log/slog"
	"os"
	"time"

	"golang.org/x/time/rate"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/fusefs/internal/transport"
)

// exitPatience is how long a process that exits waits for its files to be saved. It takes no signal
// any more, not even SIGKILL, and sees no error. The mount goes on saving them.
const exitPatience = 5 * time.Second

// longWait is how long a call waits before the log says so. A hard mount gives no error that would.
const longWait = 10 * time.Second

// stallJudge ends the waits that would keep a process from ending, or hold up other files. call.watch
// ends the others.
type stallJudge struct {
	fateOf    func(thread uint32) procfs.Fate
	processOf func(thread uint32) procfs.Process
	now       func() time.Time

	exitPatience  time.Duration
	maxBackground int

	log  *slog.Logger
	warn rate.Sometimes
}

func newStallJudge(opts *Options) *stallJudge {
	j := &stallJudge{
		fateOf: procfs.FateOf, processOf: procfs.ProcessOf, now: time.Now, exitPatience: exitPatience, maxBackground: opts.maxBackground(),
		log: cmp.Or(opts.Logger, slog.New(slog.DiscardHandler)), warn: rate.Sometimes{Interval: time.Minute},
	}
	if opts.NoLeases { // other mounts see the data only after the close
		j.exitPatience = client.DefaultIOTimeout
	}
	return j
}

// judge is a transport.Judge.
func (j *stallJudge) judge(b *transport.Blocked, blocked int) transport.Verdict {
	if waited := j.now().Sub(b.Began); waited >= longWait && !b.IsLockWait() {
		j.warn.Do(func() {
			j.log.Warn("calls are waiting; see 'distrifs health' and 'distrifs trace'", "operation", b.Op.String(), "waited", waited.Round(time.Second))
		})
	}
	switch b.Kind {
	case transport.Flush, transport.Sync, transport.Unlock:
		// Their handlers may ignore a cancellation, because a lock must not pass on before the data.
		fate := j.fateOf(b.Thread)
		if fate == procfs.Killed || fate == procfs.Exiting && j.now().Sub(b.Began) >= j.exitPatience {
			return transport.Dismiss
		}
	case transport.PageRead:
		// Read-ahead keeps its pages locked and its slot taken. If it fails, whoever needs a page asks for
		// that alone, which takes no slot.
		crowding := blocked >= j.maxBackground && b.Size > os.Getpagesize()
		if crowding || j.fateOf(b.Thread) >= procfs.Killed {
			return transport.Cancel
		}
	case transport.Transfer:
		if j.hasEnded(b) {
			return transport.Cancel
		}
	}
	return transport.Wait
}

// hasEnded reports whether the process of a request is ending. It waits for its asynchronous I/O, which
// may outlive the thread that has submitted it.
func (j *stallJudge) hasEnded(b *transport.Blocked) bool {
	fate := j.fateOf(b.Thread)
	if fate != procfs.Unseen && fate != procfs.Gone && b.Process == 0 {
		b.Process = j.processOf(b.Thread).PID
	}
	if fate >= procfs.Exiting {
		fate = j.fateOf(b.Process)
	}
	return fate >= procfs.Killed
}
