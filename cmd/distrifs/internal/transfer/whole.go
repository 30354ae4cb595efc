package transfer

import (
	"context"
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path"
	"strings"
	"syscall"
	"time"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/endpoint"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/internal/fileid"
)

// cleanupLimit bounds the removal of an unfinished copy, because the cluster may be down.
const cleanupLimit = 5 * time.Second

// temporaryName returns an unused name in the directory of to.
func temporaryName(to string) string {
	dir, _ := path.Split(strings.TrimRight(to, "/"))
	return dir + ".distrifs-" + rand.Text()
}

// writeWhole has write fill a temporary file, and then renames that to its destination. A file that
// a new one cannot stand in for is overwritten in place, as by cp(1).
func (cp *copier) writeWhole(ctx context.Context, source fileid.ID, to string, there occupant, write func(name string) error) error {
	dst, temporary := cp.dst.endpoint, temporaryName(to)
	discard := func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupLimit)
		defer cancel()
		_ = dst.Remove(ctx, temporary) // it may not exist
	}
	old, err := endpoint.Info{}, fs.ErrNotExist
	if there != vacant { // other copies may have changed its number of names since
		old, err = dst.Stat(ctx, to, false)
	}
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return err
	case !old.IsRegular() || old.Links > 1 || fileid.Same(source, old.ID) || dst.TryOpen(ctx, to, os.O_WRONLY) != nil:
		return write(to) // which refuses the last two
	default:
		if err := endpoint.CreateLike(ctx, dst, temporary, to, old); err != nil {
			if discard(); !errors.Is(err, endpoint.ErrUnlike) {
				return asFinal(err, temporary, to)
			}
			return write(to)
		}
	}
	err = write(temporary)
	if err == nil {
		err = dst.Rename(ctx, temporary, to)
	}
	if err != nil {
		discard()
	}
	if cp.dst.client == nil && errors.Is(err, syscall.EBUSY) { // a file is mounted there
		return write(to)
	}
	return asFinal(err, temporary, to)
}

// asFinal makes an error name the destination instead of its temporary name.
func asFinal(err error, temporary, to string) error {
	if err == nil {
		return nil
	}
	return renamedError{err, path.Base(temporary), output.Printable(path.Base(to))}
}

type renamedError struct {
	error
	temporary, final string
}

func (e renamedError) Error() string {
	return strings.ReplaceAll(e.error.Error(), e.temporary, e.final)
}

func (e renamedError) Unwrap() error { return e.error }
