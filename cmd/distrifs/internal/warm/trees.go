package warm

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"

	"golang.org/x/sync/errgroup"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/warmup"
	"github.com/distrifs/distrifs/proto"
)

const (
	parallelFiles = 8
	// rangeSize is what the mount fetches in parallel. It is also the step of the progress bar.
	rangeSize = 8 << 20
)

// trees are files and directories of one mount.
type trees struct {
	roots   []string
	inodes  map[uint64]bool // of the roots
	dirs    map[string]bool // the real paths of the roots that are directories
	device  uint64
	first   string // the first root, as it was given
	skipped uint64 // bad paths
}

func deviceOf(info fs.FileInfo) uint64 { return uint64(info.Sys().(*syscall.Stat_t).Dev) }

func inodeOf(info fs.FileInfo) uint64 { return info.Sys().(*syscall.Stat_t).Ino }

// cacheError is a failure of the mount's cache, which concerns all paths.
type cacheError struct{ error }

// newTrees checks the paths, and returns the state of their mount's cache. It prints and counts the
// bad paths. It fails if the cache does, or if no path is left.
func newTrees(paths []string) (t trees, cache warmup.Reply, err error) {
	t.inodes, t.dirs = map[uint64]bool{}, map[string]bool{}
	for i, path := range paths {
		err := t.add(path, &cache)
		if err == nil {
			continue
		}
		if _, fatal := errors.AsType[cacheError](err); fatal || i == len(paths)-1 && len(t.roots) == 0 {
			return t, cache, about(path, err)
		}
		cli.PrintError(about(path, err))
		t.skipped++
	}
	return t, cache, nil
}

// add takes one more path. The first good one decides the mount, and sets cache.
func (t *trees) add(path string, cache *warmup.Reply) error {
	info, err := os.Stat(path)
	switch {
	case err != nil && strings.HasPrefix(path, ":"):
		err = errors.New("a cache belongs to one mount; give the path in that mount")
	case err != nil:
	case !info.IsDir() && !info.Mode().IsRegular():
		err = errors.New("neither a file nor a directory")
	case len(t.roots) == 0:
		t.first, t.device = path, deviceOf(info)
		*cache, err = describe(path)
	case deviceOf(info) != t.device:
		err = fmt.Errorf("not in the same mount as %s", output.Printable(t.first))
	}
	if err != nil {
		return err
	}
	if info.IsDir() {
		dir, err := realPath(path)
		if err != nil {
			return err
		}
		t.dirs[dir] = true
		path += "/" // so that the walk follows a symbolic link here
	} else if path, err = filepath.EvalSymlinks(path); err != nil {
		return err
	}
	t.roots, t.inodes[inodeOf(info)] = append(t.roots, path), true
	return nil
}

// enter reports whether a file or directory is in the mount, and new to a walk. Only roots, hard
// links and the targets of symbolic links can come up twice, so seen holds no others.
func (t trees) enter(info fs.FileInfo, linked bool, seen map[uint64]bool) bool {
	ino := inodeOf(info)
	if deviceOf(info) != t.device || seen[ino] {
		return false
	}
	if linked || t.inodes[ino] || !info.IsDir() && info.Sys().(*syscall.Stat_t).Nlink > 1 {
		seen[ino] = true
	}
	return true
}

// follow returns the file that a symbolic link leads to. info is nil if that is no file, or if the
// walk reaches it anyway.
func (t trees) follow(link string) (target string, info fs.FileInfo, err error) {
	info, err = os.Stat(link)
	if err != nil || !info.Mode().IsRegular() || deviceOf(info) != t.device { // it may lead anywhere, or nowhere
		if errors.Is(err, syscall.EIO) {
			return link, nil, err
		}
		return link, nil, nil
	}
	if target, err = realPath(link); err != nil {
		return link, nil, err
	}
	for dir := target; dir != "/" && filepath.Base(dir) != proto.SnapshotDir; { // no listing shows that directory
		if dir = filepath.Dir(dir); t.dirs[dir] {
			return link, nil, nil
		}
	}
	return target, info, nil
}

// realPath returns the absolute path without symbolic links.
func realPath(path string) (string, error) {
	if !filepath.IsAbs(path) {
		dir, err := os.Getwd()
		if err != nil {
			return "", err
		}
		path = dir + "/" + path // Join would resolve ".." before the links
	}
	return filepath.EvalSymlinks(path)
}

func describe(path string) (warmup.Reply, error) {
	f, err := os.Open(path)
	if err != nil {
		return warmup.Reply{}, err
	}
	defer f.Close()
	if !onFUSE(f) {
		return warmup.Reply{}, errNoMount
	}
	reply, err := ask(f, warmup.Request{})
	switch {
	case err == syscall.ENOTTY || err == syscall.ENOSYS:
		err = errNoMount
	case err == nil && reply.Outcome != warmup.OK:
		err = cacheError{errors.New(reply.Message)}
	}
	return reply, err
}

func about(path string, err error) error {
	if e, ok := errors.AsType[*fs.PathError](err); ok {
		err = e.Err
	}
	return fmt.Errorf("%s: %w", output.Printable(path), err)
}

// pass says what a walk does.
type pass struct {
	ask, load bool               // the mount, about each file; to load it
	limit     uint64             // bytes after which it asks no more, which would only evict the first
	found     func(files uint64) // may be nil
	bar       *output.Bar        // with load
}

// totals are the result of a pass.
type totals struct {
	files, bytes uint64 // owned by the walk

	mu                       sync.Mutex
	cached, fetched, evicted uint64
	failed                   uint64

	cacheErr error // why the pass stopped asking
}

// pass fails only if ctx ends. Once the cache has failed, it just counts the remaining files. A
// loading pass prints and counts the other errors.
func (t trees) pass(ctx context.Context, p pass) (*totals, error) {
	sum, seen := new(totals), map[uint64]bool{}
	group, asking := errgroup.WithContext(ctx)
	group.SetLimit(parallelFiles)
	visit := func(path string, entry fs.DirEntry, err error) error {
		var info fs.FileInfo
		switch {
		case err != nil:
		case entry.IsDir() || entry.Type().IsRegular():
			info, err = entry.Info()
		case entry.Type() == fs.ModeSymlink:
			path, info, err = t.follow(path)
		}
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case err != nil:
			p.fail(sum, path, err)
		case info == nil:
		case !t.enter(info, entry.Type() == fs.ModeSymlink, seen):
			if entry.IsDir() {
				return filepath.SkipDir
			}
		case info.Mode().IsRegular():
			size := min(uint64(info.Size()), p.limit-min(sum.bytes, p.limit))
			sum.files, sum.bytes = sum.files+1, sum.bytes+uint64(info.Size())
			if p.found != nil {
				p.found(sum.files)
			}
			if p.ask && size > 0 && asking.Err() == nil {
				group.Go(func() error { return p.file(asking, sum, path, int64(size)) })
			}
		}
		return nil
	}
	for _, root := range t.roots {
		if filepath.WalkDir(root, visit) != nil { // ctx has ended
			break
		}
	}
	sum.cacheErr = group.Wait()
	return sum, context.Cause(ctx)
}

// file fails only if the cache does.
func (p pass) file(ctx context.Context, sum *totals, path string, size int64) error {
	defer cli.DivertSignals()()
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0) // it may have been replaced
	if err != nil {
		p.fail(sum, path, err)
		return nil
	}
	defer f.Close()
	advance := func(int64) {}
	if p.bar != nil {
		advance = p.bar.File()
	}
	defer advance(size)
	for off := int64(0); off < size && ctx.Err() == nil; off += rangeSize {
		advance(off)
		reply, err := ask(f, warmup.Request{Offset: off, Length: uint32(min(rangeSize, size-off)), Load: p.load})
		sum.mu.Lock()
		sum.cached, sum.fetched, sum.evicted = sum.cached+reply.Cached, sum.fetched+reply.Fetched, max(sum.evicted, reply.Evicted)
		sum.mu.Unlock()
		switch {
		case reply.Outcome == warmup.CacheFailed:
			return errors.New(reply.Message)
		case reply.Outcome != warmup.OK:
			err = errors.New(reply.Message)
		}
		if err != nil {
			p.fail(sum, path, err)
			break
		}
	}
	return nil
}

func (p pass) fail(sum *totals, path string, err error) {
	if !p.load {
		return
	}
	sum.mu.Lock()
	defer sum.mu.Unlock()
	sum.failed++
	p.bar.Clear()
	cli.PrintError(about(path, err))
}
