package treesync

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/proto"
)

// closeDelay is how long a restore waits for a writer to go. The kernel reports a close to the mount,
// and the mount to the master, only after the call has returned.
const closeDelay = time.Second

// writerError refuses a restore because a client has a file open for writing.
type writerError struct{ client string }

func (e writerError) Error() string {
	return fmt.Sprintf("it is open for writing on %q; stop the program that has it open", e.client)
}

func (writerError) Unwrap() error { return proto.Busy }

func isWriterError(err error) bool {
	_, ok := errors.AsType[writerError](err)
	return ok
}

// withoutWriters passes a diff on, and gives refuse an error for each file in it that is open for
// writing. The program would go on with what it remembers of the file, and corrupt it.
func withoutWriters(changes Changes, refuse func(error) error) Changes {
	return func(yield func(client.SnapshotChange, error) bool) {
		refused := map[proto.InodeID]bool{}
		for change, err := range changes {
			if err == nil && change.Writer != "" && !refused[change.Live] {
				refused[change.Live], err = true, refuse(about(change.Path, writerError{change.Writer}))
			}
			if !yield(change, err) || err != nil {
				return
			}
		}
	}
}

// checkWriters looks for writers before the volume is locked, which would make their writes fail. It
// leaves all other errors to the restore, which checks again under the lock.
func checkWriters(ctx context.Context, c *client.Client, dir, name string) (err error) {
	waiting, cancel := context.WithTimeout(ctx, closeDelay)
	defer cancel()
	for retry := (backoff.Policy{Min: 10 * time.Millisecond, Max: closeDelay / 4}).Start(); ; {
		err = nil
		for _, err = range withoutWriters(c.DiffSnapshots(ctx, dir, proto.LiveTree, name), func(err error) error { return err }) {
		}
		if !isWriterError(err) {
			return nil
		}
		if retry.Wait(waiting) != nil {
			return err
		}
	}
}
