package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"sync"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/fileid"
	"golang.org/x/sync/errgroup"
)

const (
	parallelFiles = 8 // files copied at once by cp -r
	parallelParts = 4 // parts of one file at once
)

// copier is one run of cp.
type copier struct {
	recursive bool // folders too, and symlinks as links
	keep      bool // mode, times and, where permitted, owner

	src, dst sides
	progress *progress
	created  map[string]fileid.ID          // the source of each destination named so far, directories aside
	top      *fileid.ID                    // the directory that the present source is copied to, once it exists
	failed   <-chan struct{}               // closed when one of files has failed
	files    *errgroup.Group               // copies of regular files under way
	writing  sync.WaitGroup                // the same, to be waited for while more may follow
	finish   []func(context.Context) error // attributes of directories, to be set when all is in them
}

// sides of a copy may change from source to source.
type sides struct {
	place  place
	client *client.Client // nil: local
}

func copyCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "cp SRC... DST",
		Short: "Copy files to, from or between clusters",
		Args:  cli.Args(2, -1),
		Long: `Copy files like cp(1): into DST if it is a directory, otherwise to the name DST. The source,
the destination or both must be remote paths. A progress bar is shown on a terminal.

On success, all data is on every replica of its chunk. An interrupted copy leaves a prefix
of the file. The setuid and setgid bits are kept only with -p, and only if the owner is
kept too.`,
		Example: `distrifs cp ./document.pdf localhost:9420:/docs/
distrifs cp -r -p :/docs ./backup
distrifs cp -r :/docs otherhost:9420:/docs`,
	}
	cp := &copier{created: map[string]fileid.ID{}}
	c.Flags().BoolVarP(&cp.recursive, "recursive", "r", false, "copy directories recursively, and symlinks as symlinks")
	c.Flags().BoolVarP(&cp.keep, "preserve", "p", false, "preserve mode, timestamps and, where permitted, ownership")
	c.RunE = cli.Run(func(ctx context.Context, args []string) error {
		return withConnections("cp", func(conns *connections) error { return cp.run(ctx, conns, args, *master) })
	})
	return c
}

func (cp *copier) run(ctx context.Context, conns *connections, args []string, master string) (err error) {
	dst := parseLocation(args[len(args)-1], master)
	if cp.dst, err = openSide(ctx, conns, dst); err != nil {
		return err
	}
	into, err := cp.destination(ctx, dst, len(args)-1)
	if err != nil {
		return err
	}
	cp.progress = newProgress(os.Stderr)
	defer cp.progress.finish()
	for _, arg := range args[:len(args)-1] {
		src := parseLocation(arg, master)
		if !src.remote() && !dst.remote() {
			return cli.Usagef("neither %s nor %s is a remote path (HOST:PORT:/path or :/path); use cp(1) for local copies", src, dst)
		}
		if cp.src, err = openSide(ctx, conns, src); err != nil {
			return err
		}
		if err := cp.source(ctx, src, dst, into); err != nil {
			return err
		}
	}
	return nil
}

func openSide(ctx context.Context, conns *connections, l location) (sides, error) {
	if !l.remote() {
		return sides{place: localPlace{}}, nil
	}
	c, err := conns.to(ctx, l.master)
	return sides{place: remotePlace{c: c, cred: ownCred()}, client: c}, err
}

// destination tells whether the copies go into DST, a directory, or onto it.
func (cp *copier) destination(ctx context.Context, dst location, sources int) (into bool, err error) {
	at, err := cp.dst.place.stat(ctx, dst.path, true)
	switch {
	case err == nil && at.isDir():
		return true, nil
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return false, err
	case sources > 1 || dst.folder && !(cp.recursive && err != nil):
		return false, fmt.Errorf("%s: not a directory", dst)
	}
	return false, nil
}

// source copies one SRC with all below it.
func (cp *copier) source(ctx context.Context, src, dst location, into bool) error {
	i, err := cp.src.place.stat(ctx, src.path, !cp.recursive)
	if err != nil {
		return err
	}
	if i.isDir() && !cp.recursive {
		return fmt.Errorf("%s: is a directory; use -r to copy it", src)
	}
	to := dst.path
	if base := path.Base(src.path); into && base != "/" && base != "." && base != ".." {
		to = joinPath(to, base)
	} else if into {
		to = joinPath(to, ".") // DST may be a symlink to the directory
	}
	switch earlier, taken := cp.created[to]; {
	case i.isDir() && isWithin(ctx, cp.dst.place, to, i.id):
		return errIntoItself(src.path, to)
	case taken && !fileid.Same(earlier, i.id):
		return errJustCreated(src.path, to)
	case !i.isDir() && !into && dst.folder:
		return fmt.Errorf("%s: not a directory", dst)
	case !i.isDir():
		cp.created[to] = i.id
	}
	if cp.progress.shown() {
		total, err := cp.total(ctx, src.path, i)
		if err != nil {
			return err
		}
		cp.progress.expect(total)
	}
	var group context.Context
	cp.files, group = errgroup.WithContext(ctx)
	cp.files.SetLimit(parallelFiles)
	// A failure ends the walk, but not the copies under way: their destinations are truncated already.
	cp.finish, cp.top, cp.failed = nil, nil, group.Done()
	err = cp.tree(ctx, src.path, to, i)
	if waited := cp.files.Wait(); waited != nil {
		err = waited // the first failure; that of the walk may be its consequence
	}
	for _, finish := range slices.Backward(cp.finish) {
		if err == nil {
			err = finish(ctx)
		}
	}
	return err
}

// tree copies whatever is at from. Regular files are copied in the background.
func (cp *copier) tree(ctx context.Context, from, to string, i info) error {
	select {
	case <-cp.failed:
		return cli.ErrInterrupted
	default:
	}
	switch {
	case i.isDir():
		return cp.directory(ctx, from, to, i)
	case i.isLink():
		return cp.link(ctx, from, to, i)
	case i.isRegular():
		return cp.startFile(ctx, from, to, i)
	default:
		return fmt.Errorf("%s: cannot copy a special file", from)
	}
}

// startFile checks the destination of a regular file. The client refuses the source itself.
func (cp *copier) startFile(ctx context.Context, from, to string, i info) error {
	there, err := cp.dst.place.stat(ctx, to, false)
	aliased := there.isLink() || there.links > 1
	if there.isLink() {
		if there, err = cp.dst.place.stat(ctx, to, true); errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("%s: not writing through a dangling symlink", to)
		}
	}
	switch {
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return err
	case there.isDir():
		return fmt.Errorf("%s: cannot overwrite a directory with a file", to)
	case aliased: // concurrent copies to two names of one file would mix their bytes
		cp.writing.Wait()
		return cp.file(ctx, from, to, i)
	}
	cp.writing.Add(1)
	cp.files.Go(func() error {
		defer cp.writing.Done()
		return cp.file(ctx, from, to, i)
	})
	return nil
}

func (cp *copier) directory(ctx context.Context, from, to string, i info) error {
	if cp.top != nil && fileid.Same(*cp.top, i.id) { // where isWithin could not tell
		return errIntoItself(from, to)
	}
	names, err := cp.src.place.list(ctx, from)
	if err != nil {
		return err
	}
	there, err := cp.dst.place.stat(ctx, to, false)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		if err := cp.makeDirectory(ctx, to, i); err != nil {
			return err
		}
	case err != nil:
		return err
	case !there.isDir():
		return fmt.Errorf("%s: not a directory; cannot overwrite it with the directory %s", to, from)
	}
	if cp.top == nil {
		if there, err = cp.dst.place.stat(ctx, to, false); err != nil {
			return err
		}
		cp.top = &there.id
	}
	if cp.keep {
		cp.finish = append(cp.finish, func(ctx context.Context) error { return cp.dst.place.preserve(ctx, to, i) })
	}
	for _, name := range names {
		below := joinPath(from, name)
		child, err := cp.src.place.stat(ctx, below, false)
		if err != nil {
			return err
		}
		if err := cp.tree(ctx, below, joinPath(to, name), child); err != nil {
			return err
		}
	}
	return nil
}

// makeDirectory makes it writable for us until all is in it.
func (cp *copier) makeDirectory(ctx context.Context, to string, i info) error {
	if err := cp.dst.place.mkdir(ctx, to, i.perm()|0o700); err != nil {
		return err
	}
	if i.perm()&0o700 == 0o700 || cp.keep {
		return nil
	}
	made, err := cp.dst.place.stat(ctx, to, false)
	if err != nil {
		return err
	}
	mode := made.perm() &^ (0o700 &^ i.perm())
	cp.finish = append(cp.finish, func(ctx context.Context) error { return cp.dst.place.chmod(ctx, to, mode) })
	return nil
}

func (cp *copier) link(ctx context.Context, from, to string, i info) error {
	target, err := cp.src.place.readLink(ctx, from)
	if err != nil {
		return err
	}
	there, err := cp.dst.place.stat(ctx, to, false)
	switch {
	case err == nil && there.isDir():
		return fmt.Errorf("%s: cannot overwrite a directory with a symlink", to)
	case err == nil:
		if err = refuseSameFile(ctx, cp.src.place, from, cp.dst.place, to); err == nil {
			err = cp.dst.place.remove(ctx, to)
		}
	case errors.Is(err, fs.ErrNotExist):
		err = nil
	}
	if err == nil {
		err = cp.dst.place.symlink(ctx, target, to)
	}
	if err == nil && cp.keep {
		err = cp.dst.place.preserve(ctx, to, i)
	}
	return err
}

func (cp *copier) file(ctx context.Context, from, to string, i info) error {
	advance := cp.progress.file()
	options := client.TransferOptions{Parallel: parallelParts, Progress: func(done, _ int64) { advance(done) }}
	var err error
	switch {
	case cp.src.client == nil:
		err = cp.dst.client.Upload(ctx, from, to, options)
	case cp.dst.client == nil:
		err = cp.src.client.Download(ctx, from, to, options)
	default:
		err = cp.src.client.Copy(ctx, from, cp.dst.client, to, options)
	}
	if err != nil {
		return fmt.Errorf("copy %s to %s: %w", from, to, err)
	}
	advance(i.size)
	if cp.keep {
		return cp.dst.place.preserve(ctx, to, i)
	}
	return nil
}

// total adds up the bytes below a path, for the progress bar.
func (cp *copier) total(ctx context.Context, name string, i info) (int64, error) {
	if i.isRegular() {
		return i.size, nil
	}
	if !i.isDir() {
		return 0, nil
	}
	names, err := cp.src.place.list(ctx, name)
	if err != nil {
		return 0, err
	}
	var sum int64
	for _, below := range names {
		child := joinPath(name, below)
		ci, err := cp.src.place.stat(ctx, child, false)
		if err != nil {
			return 0, err
		}
		n, err := cp.total(ctx, child, ci)
		if err != nil {
			return 0, err
		}
		sum += n
	}
	return sum, nil
}
