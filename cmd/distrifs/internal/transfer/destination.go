package transfer

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"syscall"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/endpoint"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/remote"
	"github.com/distrifs/distrifs/proto"
)

// This file finds out what has the name of a file's destination.

// listedPerLookup is how many entries of a listing cost about as much as one lookup.
const listedPerLookup = 16

// listing is what a destination directory held when the walk entered it. It spares the walk a round
// trip for each file. It may be old, so it can justify leaving a file alone, but never replacing one.
type listing struct {
	isNew   bool // this command has made the directory
	entries map[string]endpoint.Entry
}

// listDestination returns the listing of the directory to, or nil if looking up that many names is
// cheaper. Those lookups also report why a directory cannot be listed.
func (cp *copier) listDestination(ctx context.Context, to string, dir endpoint.Info, names int) *listing {
	if cp.dst.client == nil || names < 2 || dir.Size > int64(names)*listedPerLookup { // the size is its number of entries
		return nil
	}
	entries, err := cp.dst.endpoint.List(ctx, to)
	if err != nil {
		return nil
	}
	l := &listing{entries: make(map[string]endpoint.Entry, len(entries))}
	for _, entry := range entries {
		l.entries[entry.Name] = entry
	}
	return l
}

// statDestination is Stat of to. It answers from dir, which holds to, unless that is nil.
func (cp *copier) statDestination(ctx context.Context, to string, follow bool, dir *listing) (endpoint.Info, error) {
	if dir != nil {
		entry, ok := dir.entries[path.Base(to)]
		if !ok {
			return endpoint.Info{}, fs.ErrNotExist
		}
		if there, err := entry.Stat(ctx, cp.dst.endpoint, to); !follow || !there.IsLink() {
			return there, err
		}
	}
	return cp.dst.endpoint.Stat(ctx, to, follow)
}

// isAliased reports whether to is a symlink, or a file with other names. It leaves errors to
// checkDestination.
func (cp *copier) isAliased(ctx context.Context, to string, dir *listing) bool {
	there, _ := cp.statDestination(ctx, to, false, dir)
	return there.IsLink() || there.Links > 1
}

func (cp *copier) skipsSome() bool { return cp.noClobber || cp.update }

// skips applies -n and -u.
func (cp *copier) skips(ctx context.Context, to string, i endpoint.Info, dir *listing) (bool, error) {
	if !cp.skipsSome() {
		return false, nil
	}
	there, err := cp.statDestination(ctx, to, !cp.noClobber && !i.IsLink(), dir)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	skip := err == nil && (cp.noClobber || !there.IsDir() && !i.Mtime.After(there.Mtime))
	if skip && !cp.noClobber && cp.archive && i.Links > 1 && cp.linked[i.Inode] == nil {
		first := &firstCopy{path: to, done: make(chan struct{}), ok: there.Mtime.Equal(i.Mtime) && there.Size == i.Size}
		close(first.done)
		cp.linked[i.Inode] = first
	}
	return skip, err
}

// checkDestination prepares the destination of a file's contents, and returns what has its name, or
// nil. The client refuses the source itself.
func (cp *copier) checkDestination(ctx context.Context, from, to string) (*endpoint.Info, error) {
	old, err := cp.dst.endpoint.Stat(ctx, to, false)
	there := old
	if old.IsLink() {
		if there, err = cp.dst.endpoint.Stat(ctx, to, true); errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("%s: not writing through a dangling symlink", to)
		}
	}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, nil
	case err != nil:
		return nil, err
	case there.IsDir():
		return nil, fmt.Errorf("%s: cannot overwrite a directory with a file", to)
	case cp.force && there.IsRegular() && isUnwritable(cp.tryWrite(ctx, to, &there)):
		if err := cp.src.endpoint.TryOpen(ctx, from, os.O_RDONLY); err != nil {
			return nil, err
		}
		return nil, cp.removeDestination(ctx, from, to)
	}
	return &old, nil
}

func isUnwritable(err error) bool {
	return remote.IsNotPermitted(proto.KindOf(err)) || errors.Is(err, syscall.ETXTBSY)
}
