package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/spf13/cobra"
	"golang.org/x/sync/semaphore"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/endpoint"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/remote"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/fileid"
	"github.com/distrifs/distrifs/internal/tools/filecopy"
	"github.com/distrifs/distrifs/proto"
)

const (
	parallelFiles = 64 // small files copied at once, which share the syncs of the master's log
	largeWeight   = 8  // how many of those a file counts for if it has several parts
	parallelParts = 4  // parts of one file at once
)

// copier is one run of cp.
type copier struct {
	recursive bool // directories too, and symlinks and special files as they are
	keepAttrs bool // mode, ACLs, times and, where permitted, owner
	archive   bool // also hard links and extended attributes
	force     bool
	noClobber bool
	update    bool
	noTarget  bool // DST is never the directory to copy into
	verbose   bool

	src, dst side
	progress *output.Bar
	failures failures
	created  map[string]fileid.ID                  // the source of each destination named so far, directories aside
	linked   map[endpoint.InodeKey]*firstCopy      // sources with several names, for archive
	top      *fileid.ID                            // the directory that the present source is copied to, once it exists
	running  sync.WaitGroup                        // the background work
	slots    *semaphore.Weighted                   // bounds it
	finish   map[int][]func(context.Context) error // by depth; they set directories' attributes after their contents
}

// firstCopy is the destination that later names of a file are linked to.
type firstCopy struct {
	path string
	done chan struct{}
	ok   bool // valid once done is closed
}

// side is the source or destination of a copy. Each source may have its own.
type side struct {
	endpoint endpoint.Endpoint
	client   *client.Client // nil: local
}

func (s side) end(f endpoint.File) filecopy.End {
	return filecopy.End{Client: s.client, Path: f.Path, Open: f.Open}
}

// CopyCommand returns 'distrifs cp'.
func CopyCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "cp SRC... DST",
		Short: "Copy files to, from or between clusters",
		Args:  cli.Args(2, -1),
		Long: `Copy files like cp(1): into DST if it is a directory, otherwise to the name DST. The source,
the destination or both must be remote paths or inside a mount. SRC can be a pipe, or - for
standard input. DST can be - for standard output. A progress bar is shown on a terminal.

A file that cannot be copied is reported, the others are still copied, and the exit status
is 1. Holes stay holes. On success, all data is on every replica of its chunk. The setuid and
setgid bits are kept only with -p or -a, and only if the owner is kept too.

Only a whole copy gets its name, so -u and -n can resume an interrupted one. An existing file
is replaced by one with the same owner, mode and extended attributes. If that is impossible,
or if it is a symlink or has several names, it is overwritten in place.`,
		Example: `distrifs cp ./document.pdf localhost:9420:/docs/
distrifs cp -a :/docs ./backup
distrifs cp -r :/docs otherhost:9420:/docs
tar c docs | distrifs cp - :/docs.tar`,
	}
	cp := &copier{created: map[string]fileid.ID{}, linked: map[endpoint.InodeKey]*firstCopy{}}
	cp.slots = semaphore.NewWeighted(parallelFiles)
	flags := c.Flags()
	flags.BoolVarP(&cp.recursive, "recursive", "r", false, "copy directories recursively, and symlinks and special files as they are; also -R")
	cli.AcceptCapitalR(flags)
	flags.BoolVarP(&cp.keepAttrs, "preserve", "p", false, "preserve mode, ACLs, timestamps and, where permitted, ownership")
	flags.BoolVarP(&cp.archive, "archive", "a", false, "like -r -p, and also preserve hard links and extended attributes")
	flags.BoolVarP(&cp.force, "force", "f", false, "replace a destination that cannot be opened for writing")
	flags.BoolVarP(&cp.noClobber, "no-clobber", "n", false, "skip files that exist at the destination")
	flags.BoolVarP(&cp.update, "update", "u", false, "skip files that are not newer than the destination")
	flags.BoolVarP(&cp.noTarget, "no-target-directory", "T", false, "copy to the name DST even if it is a directory")
	flags.BoolVarP(&cp.verbose, "verbose", "v", false, "print each file that is copied")
	cli.MarkSettings(flags, "no-clobber", "update") // ignoring their variables would overwrite files
	c.RunE = cli.Run(func(ctx context.Context, args []string) error {
		cp.recursive, cp.keepAttrs = cp.recursive || cp.archive, cp.keepAttrs || cp.archive
		if _, err := os.Lstat(standardStream); err == nil && slices.Contains(args, standardStream) {
			return cli.Usagef("- is ambiguous, because a file has that name: write ./- for it, or /dev/stdin or /dev/stdout")
		}
		if args[len(args)-1] == standardStream {
			return remote.Each(ctx, "cp", args[:len(args)-1], *master, remote.Follow, func(c *client.Client, at remote.Location) error {
				return cat(ctx, c, at.Path, output.Stdout(ctx))
			})
		}
		err := remote.WithConnections("cp", func(conns *remote.Connections) error { return cp.run(ctx, conns, args, *master) })
		if err == nil && cp.failures.any() {
			return cli.ErrReported
		}
		return err
	})
	return c
}

func (cp *copier) run(ctx context.Context, conns *remote.Connections, args []string, master string) (err error) {
	dst := remote.Parse(args[len(args)-1], master)
	isLocal := func(arg string) bool { return !remote.Parse(arg, master).IsRemote() }
	// A path inside a mount stays local unless the copy needs it as its remote side.
	if !dst.IsRemote() && slices.ContainsFunc(args[:len(args)-1], isLocal) {
		dst, _ = remote.InMount(dst, remote.Follow|remote.Modify)
	}
	use := remote.Follow
	if cp.recursive {
		use = remote.Inspect
	}
	var sources []remote.Location
	for _, arg := range args[:len(args)-1] {
		src := remote.Parse(arg, master)
		if !src.IsRemote() && !dst.IsRemote() && arg != standardStream {
			src, _ = remote.InMount(src, use)
		}
		if !src.IsRemote() && !dst.IsRemote() {
			return cli.Usagef("neither %s nor %s is a remote path (HOST:PORT:/path or :/path) or inside a mount; use cp(1) for local copies", src, dst)
		}
		sources = append(sources, src)
	}
	if cp.noTarget && len(sources) > 1 {
		return cli.Usagef("-T takes one source")
	}
	if cp.dst, dst, err = openSide(ctx, conns, dst); err != nil {
		return err
	}
	into, err := cp.destination(ctx, dst, len(sources))
	if err != nil {
		return err
	}
	cp.progress = output.NewBar(os.Stderr, "copying", !cp.verbose)
	defer cp.progress.Finish()
	for _, src := range sources {
		if cp.stopped(ctx) {
			break
		}
		if cp.src, src, err = openSide(ctx, conns, src); err == nil {
			err = cp.source(ctx, src, dst, into)
		}
		cp.report(ctx, err)
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return cp.failures.abortError()
}

// report prints the failure of one file, unless the command was interrupted.
func (cp *copier) report(ctx context.Context, err error) {
	if err != nil && ctx.Err() == nil {
		cp.progress.Clear()
		cp.failures.add(err)
	}
}

// stopped ends the walk, but not the copies under way.
func (cp *copier) stopped(ctx context.Context) bool {
	return ctx.Err() != nil || cp.failures.abortError() != nil
}

func openSide(ctx context.Context, conns *remote.Connections, l remote.Location) (side, remote.Location, error) {
	if !l.IsRemote() {
		return side{endpoint: endpoint.Local{}}, l, nil
	}
	c, l, err := conns.Open(ctx, l)
	return side{endpoint: endpoint.Remote{Client: c, Cred: remote.OwnCred()}, client: c}, l, err
}

// destination tells whether the copies go into DST, a directory, or onto it.
func (cp *copier) destination(ctx context.Context, dst remote.Location, sources int) (into bool, err error) {
	at, err := cp.dst.endpoint.Stat(ctx, dst.Path, true)
	switch {
	case err == nil && at.IsDir():
		return !cp.noTarget, nil
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return false, err
	case sources > 1 || dst.IsDir && !(cp.recursive && err != nil):
		return false, fmt.Errorf("%s: not a directory", dst)
	}
	return false, nil
}

// source copies one SRC with all below it.
func (cp *copier) source(ctx context.Context, src, dst remote.Location, into bool) error {
	if src.Text == standardStream {
		return cp.standardInput(ctx, dst, into)
	}
	i, err := cp.src.endpoint.Stat(ctx, src.Path, !cp.recursive)
	if err != nil {
		return err
	}
	if i.IsDir() && !cp.recursive {
		return fmt.Errorf("%s: is a directory; use -r to copy it", src)
	}
	to := dst.Path
	if base := src.Base(); into && base != "/" && base != "." && base != ".." {
		to = remote.Join(to, base)
	} else if into {
		to = remote.Join(to, ".") // DST may be a symlink to the directory
	}
	switch earlier, taken := cp.created[to]; {
	case i.IsDir() && endpoint.IsWithin(ctx, cp.dst.endpoint, to, i.ID):
		return endpoint.IntoItselfError(src.Path, to)
	case taken && !fileid.Same(earlier, i.ID):
		return endpoint.JustCreatedError(src.Path, to)
	case !i.IsDir() && !into && dst.IsDir:
		return fmt.Errorf("%s: not a directory", dst)
	case !i.IsDir():
		cp.created[to] = i.ID
	}
	if cp.progress.Shown() {
		cp.progress.Expect(cp.total(ctx, src.Path, i))
	}
	cp.finish, cp.top = map[int][]func(context.Context) error{}, nil
	err = cp.tree(ctx, src.Path, to, i, nil)
	cp.running.Wait()
	for _, depth := range slices.Backward(slices.Sorted(maps.Keys(cp.finish))) { // a mode may close the way down
		for _, finish := range cp.finish[depth] {
			if !cp.stopped(ctx) {
				cp.start(1, func() { cp.report(ctx, finish(ctx)) })
			}
		}
		cp.running.Wait()
	}
	return err
}

// start runs work in the background, once there is room for it.
func (cp *copier) start(weight int64, work func()) {
	_ = cp.slots.Acquire(context.Background(), weight) // an interruption ends the work that holds them
	cp.running.Go(func() {
		defer cp.slots.Release(weight)
		work()
	})
}

// afterContents defers a change of the directory to until everything below it is complete.
func (cp *copier) afterContents(to string, finish func(context.Context) error) {
	depth := len(strings.FieldsFunc(to, func(r rune) bool { return r == '/' }))
	cp.finish[depth] = append(cp.finish[depth], finish)
}

// tree copies whatever is at from. Regular files are copied in the background. dir, unless nil, is
// the directory that holds to.
func (cp *copier) tree(ctx context.Context, from, to string, i endpoint.Info, dir *listing) error {
	if i.IsDir() {
		return cp.directory(ctx, from, to, i)
	}
	if cp.skipsSome() && (!i.IsRegular() || cp.archive && i.Links > 1) {
		dir = nil // the walk's decision about these is final
	}
	if skip, err := cp.skips(ctx, to, i, dir); skip || err != nil {
		return err
	}
	if cp.verbose {
		fmt.Printf("%q -> %q\n", from, to)
	}
	done := func(err error) { cp.report(ctx, err) }
	if cp.archive && i.Links > 1 {
		if first := cp.linked[i.Inode]; first != nil {
			if <-first.done; first.ok {
				return cp.hardLink(ctx, from, first.path, to)
			}
		}
		first := &firstCopy{path: to, done: make(chan struct{})}
		cp.linked[i.Inode] = first
		done = func(err error) {
			cp.report(ctx, err)
			first.ok = err == nil
			close(first.done)
		}
	}
	if cp.recursive && !i.IsRegular() {
		done(cp.node(ctx, from, to, i))
		return nil
	}
	weight := int64(1)
	if i.Size > client.PieceSize || !i.IsRegular() {
		weight = largeWeight
	}
	aliased := cp.isAliased(ctx, to, dir)
	if aliased { // concurrent copies to two names of one file would mix their bytes
		cp.running.Wait()
	}
	if cp.start(weight, func() { done(cp.checkAndCopy(ctx, from, to, i, dir)) }); aliased {
		cp.running.Wait()
	}
	return nil
}

// checkAndCopy copies a file after a fresh look at its destination, which the walk may know only
// from dir.
func (cp *copier) checkAndCopy(ctx context.Context, from, to string, i endpoint.Info, dir *listing) (err error) {
	if dir != nil {
		if skip, err := cp.skips(ctx, to, i, nil); skip || err != nil {
			return err
		}
	}
	var old *endpoint.Info
	if dir == nil || !dir.isNew {
		if old, err = cp.checkDestination(ctx, from, to); err != nil {
			return err
		}
	}
	if err := cp.file(ctx, from, to, i, old); err != nil {
		return copyError(from, to, err)
	}
	return nil
}

// copyError names both ends of a copy, once.
func copyError(from, to string, err error) error {
	if e, ok := errors.AsType[*proto.Error](err); ok && e.Kind == proto.Invalid && e.Op == "copy to" && e.Detail != "" {
		err = errors.New(e.Detail)
	}
	return fmt.Errorf("copy %s to %s: %w", from, to, err)
}

func (cp *copier) directory(ctx context.Context, from, to string, i endpoint.Info) error {
	if cp.top != nil && fileid.Same(*cp.top, i.ID) { // a case that IsWithin cannot see
		return endpoint.IntoItselfError(from, to)
	}
	there, err := cp.dst.endpoint.Stat(ctx, to, false)
	isNew := errors.Is(err, fs.ErrNotExist)
	switch {
	case isNew:
		if err := cp.makeDirectory(ctx, to, i); err != nil {
			return err
		}
	case err != nil:
		return err
	case !there.IsDir():
		return fmt.Errorf("%s: not a directory; cannot overwrite it with the directory %s", to, from)
	}
	if cp.top == nil {
		if there, err = cp.dst.endpoint.Stat(ctx, to, false); err != nil {
			return err
		}
		cp.top = &there.ID
	}
	if cp.keepAttrs {
		cp.afterContents(to, func(ctx context.Context) error { return cp.preserve(ctx, from, endpoint.File{Path: to}, i) })
	}
	entries, err := cp.src.endpoint.List(ctx, from)
	dir := &listing{isNew: true}
	if !isNew {
		dir = cp.listDestination(ctx, to, there, len(entries))
	}
	for _, entry := range entries {
		if cp.stopped(ctx) {
			break
		}
		below := remote.Join(from, entry.Name)
		child, err := entry.Stat(ctx, cp.src.endpoint, below)
		if err == nil {
			err = cp.tree(ctx, below, remote.Join(to, entry.Name), child, dir)
		}
		cp.report(ctx, err)
	}
	return err
}

// makeDirectory creates a directory that stays writable until its contents are copied.
func (cp *copier) makeDirectory(ctx context.Context, to string, i endpoint.Info) error {
	if err := cp.dst.endpoint.Mkdir(ctx, to, i.Perm()|0o700); err != nil {
		return err
	}
	if i.Perm()&0o700 == 0o700 || cp.keepAttrs {
		return nil
	}
	made, err := cp.dst.endpoint.Stat(ctx, to, false)
	if err != nil {
		return err
	}
	mode := made.Perm() &^ (0o700 &^ i.Perm())
	cp.afterContents(to, func(ctx context.Context) error { return cp.dst.endpoint.Chmod(ctx, to, mode) })
	return nil
}

// removeDestination removes what is at to, unless that is a directory or the source.
func (cp *copier) removeDestination(ctx context.Context, from, to string) error {
	there, err := cp.dst.endpoint.Stat(ctx, to, false)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case there.IsDir():
		return fmt.Errorf("%s: cannot overwrite a directory with a non-directory", to)
	}
	if err := endpoint.RefuseSameFile(ctx, cp.src.endpoint, from, cp.dst.endpoint, to); err != nil {
		return err
	}
	return cp.dst.endpoint.Remove(ctx, to)
}

// node recreates a symlink, FIFO, socket or device.
func (cp *copier) node(ctx context.Context, from, to string, i endpoint.Info) (err error) {
	create := func() error { return cp.dst.endpoint.Mknod(ctx, to, i) }
	if i.IsLink() {
		target, err := cp.src.endpoint.ReadLink(ctx, from)
		if err != nil {
			return err
		}
		create = func() error { return cp.dst.endpoint.Symlink(ctx, target, to) }
	}
	if err := cp.removeDestination(ctx, from, to); err != nil {
		return err
	}
	if err := create(); err != nil {
		return err
	}
	return cp.preserve(ctx, from, endpoint.File{Path: to}, i)
}

// hardLink makes to another name of first, an earlier copy of from.
func (cp *copier) hardLink(ctx context.Context, from, first, to string) error {
	copied, err := cp.dst.endpoint.Stat(ctx, first, false)
	if err != nil {
		return err
	}
	if there, err := cp.dst.endpoint.Stat(ctx, to, false); err == nil && there.Inode == copied.Inode {
		return nil
	}
	if err := cp.removeDestination(ctx, from, to); err != nil {
		return err
	}
	err = cp.dst.endpoint.Link(ctx, first, to)
	if errors.Is(err, syscall.EXDEV) {
		return fmt.Errorf("%w: its other name %s is in a different volume or filesystem; keep both in one, or copy this name separately",
			err, output.Printable(first))
	}
	return err
}

// openSource returns a regular file with its present attributes, because an old mode or ACL could
// expose the present contents.
func (cp *copier) openSource(ctx context.Context, from string, i endpoint.Info) (_ endpoint.File, _ endpoint.Info, err error) {
	if cluster, ok := cp.src.endpoint.(endpoint.Remote); ok && i.IsRegular() {
		return cluster.Open(ctx, from, !cp.recursive)
	} else if i.IsRegular() {
		i, err = cp.src.endpoint.Stat(ctx, from, !cp.recursive)
	}
	return endpoint.File{Path: from}, i, err
}

func (cp *copier) file(ctx context.Context, from, to string, i endpoint.Info, old *endpoint.Info) error {
	advance, size := cp.progress.File(), i.Size
	defer advance(size)
	src, i, err := cp.openSource(ctx, from, i)
	if err != nil {
		return err
	}
	defer src.Close()
	options := client.TransferOptions{Parallel: parallelParts, Progress: func(done, _ int64) { advance(min(done, size)) }}
	var unpreserved error // the copy is whole all the same
	err = cp.writeWhole(ctx, i, to, old, cp.keepAttrs, func(dst endpoint.File) (err error) {
		if i.IsRegular() {
			err = filecopy.Copy(ctx, cp.src.end(src), cp.dst.end(dst), options)
		} else {
			err = cp.special(ctx, from, dst, i)
		}
		if err == nil {
			unpreserved = asFinal(cp.preserve(ctx, from, dst, i), dst.Path, to)
		}
		return cmp.Or(err, context.Cause(ctx))
	})
	if err == nil {
		cp.failures.succeeded()
		cp.report(ctx, unpreserved)
	}
	return err
}

// preserve applies -p and -a.
func (cp *copier) preserve(ctx context.Context, from string, to endpoint.File, i endpoint.Info) error {
	if !cp.keepAttrs {
		return nil
	}
	attrs, err := cp.src.endpoint.Xattrs(ctx, from, i, !cp.archive)
	if err != nil {
		return err
	}
	return cp.dst.endpoint.Preserve(ctx, to, i, attrs)
}

// total adds up the bytes below a path, for the progress bar. The copy reports what is unreadable.
func (cp *copier) total(ctx context.Context, name string, i endpoint.Info) (sum int64) {
	if i.IsRegular() {
		return i.Size
	}
	if !i.IsDir() {
		return 0
	}
	entries, _ := cp.src.endpoint.List(ctx, name)
	for _, entry := range entries {
		child := remote.Join(name, entry.Name)
		ci, err := entry.Stat(ctx, cp.src.endpoint, child)
		if ctx.Err() != nil || proto.KindOf(err) == proto.Unavailable {
			break
		}
		sum += cp.total(ctx, child, ci)
	}
	return sum
}
