package transfer

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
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

// writeWhole has write fill a temporary file, and then renames that to its destination, where it
// found old, or else nil. A file that a new one cannot stand in for is overwritten in place, as by
// cp(1). setsMode says that write gives the copy its mode.
func (cp *copier) writeWhole(ctx context.Context, source endpoint.Info, to string, old *endpoint.Info, setsMode bool, write func(endpoint.File) error) (err error) {
	dst, temporary, inPlace := cp.dst.endpoint, temporaryName(to), endpoint.File{Path: to}
	f := endpoint.File{Path: temporary}
	switch {
	case old == nil && cp.dst.client == nil: // the download creates it
	case old == nil:
		f, err = dst.Create(ctx, temporary, source.Perm()&0o777)
	case !old.IsRegular() || old.Links > 1 || fileid.Same(source.ID, old.ID) || cp.tryWrite(ctx, to, old) != nil:
		return write(inPlace) // which refuses the last two
	default:
		f, err = endpoint.CreateLike(ctx, dst, temporary, to, *old, setsMode)
	}
	if err == nil {
		err = write(f)
	}
	if err = cmp.Or(err, f.Close()); err == nil {
		err = dst.Rename(ctx, temporary, to)
	}
	if err != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupLimit)
		defer cancel()
		_ = dst.Remove(ctx, temporary) // it may not exist
	}
	if errors.Is(err, endpoint.ErrUnlike) || cp.dst.client == nil && errors.Is(err, syscall.EBUSY) { // a file is mounted there
		return write(inPlace)
	}
	return asFinal(err, temporary, to)
}

// tryWrite fails if the regular file at to, which is old, cannot be opened for writing.
func (cp *copier) tryWrite(ctx context.Context, to string, old *endpoint.Info) error {
	if old.Writable {
		return nil
	}
	return cp.dst.endpoint.TryOpen(ctx, to, os.O_WRONLY)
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
