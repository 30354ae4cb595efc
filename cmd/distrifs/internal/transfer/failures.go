package transfer

import (
	"errors"
	"sync/atomic"

	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/proto"
)

// maxTimeouts is how many files in a row may find the cluster unavailable. Each has waited for the
// I/O timeout, so going through a large tree would take days.
const maxTimeouts = 3

// failures reports the files that cp could not copy. It is safe for concurrent use.
type failures struct {
	count    atomic.Int64
	timeouts atomic.Int64 // since the last success
	stopped  atomic.Bool
}

func (f *failures) add(err error) {
	cli.PrintError(err)
	f.count.Add(1)
	if proto.KindOf(err) == proto.Unavailable && f.timeouts.Add(1) >= maxTimeouts {
		f.stopped.Store(true)
	}
}

func (f *failures) succeeded() { f.timeouts.Store(0) }

func (f *failures) any() bool { return f.count.Load() > 0 }

// abortError returns an error once the copy should stop.
func (f *failures) abortError() error {
	if f.stopped.Load() {
		return errors.New("stopped copying because the cluster is unavailable; see 'distrifs status'")
	}
	return nil
}
