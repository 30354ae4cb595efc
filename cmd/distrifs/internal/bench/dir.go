package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"

	"github.com/dustin/go-humanize"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
)

// withBenchDirs makes a new directory, calls run with its path on each mount, and removes it.
func withBenchDirs(ctx context.Context, mounts []string, space int64, run func(context.Context, []string) error) (err error) {
	var resolved []string // without symlinks, after which ".." could not be cleaned lexically
	for _, mount := range mounts {
		path, err := filepath.EvalSymlinks(mount)
		if err == nil {
			err = checkBenchMount(mount, space)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", output.Printable(mount), withoutPath(err))
		}
		resolved = append(resolved, path)
	}
	// Output to a closed pipe or terminal must fail, and not kill the process before the removal.
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGPIPE)
	defer signal.Stop(signals)
	if !signal.Ignored(syscall.SIGHUP) { // nohup ignores it
		var stop func()
		ctx, stop = signal.NotifyContext(ctx, syscall.SIGHUP)
		defer stop()
	}

	dir, err := os.MkdirTemp(resolved[0], "distrifs-bench-")
	if err != nil {
		return fmt.Errorf("%s: cannot create a directory: %w", output.Printable(mounts[0]), withoutPath(err))
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	dirs := []string{dir}
	for i, mount := range mounts[1:] {
		second := filepath.Join(resolved[i+1], filepath.Base(dir))
		if _, err := os.Stat(second); err != nil {
			return fmt.Errorf("%s and %s are not the same directory of one filesystem", output.Printable(mounts[0]), output.Printable(mount))
		}
		dirs = append(dirs, second)
	}
	return run(ctx, dirs)
}

// dropCaches evicts the files below dir from the page cache, and nothing else on this machine.
func dropCaches(ctx context.Context, dir string) error {
	return filepath.WalkDir(dir, func(name string, entry os.DirEntry, err error) error {
		if err = cmp.Or(err, context.Cause(ctx)); err != nil || !entry.Type().IsRegular() {
			return err
		}
		f, err := os.Open(name)
		if err != nil {
			return err
		}
		defer f.Close()
		return evict(f)
	})
}

// oneMount reports whether two paths are the same directory to the kernel, and so have one client.
func oneMount(mounts []string) bool {
	if len(mounts) < 2 {
		return false
	}
	first, _ := os.Stat(mounts[0]) // withBenchDirs reports errors
	second, _ := os.Stat(mounts[1])
	return os.SameFile(first, second)
}

func checkBenchMount(mount string, space int64) error {
	info, err := os.Stat(mount)
	if err != nil {
		return err
	}
	if !info.IsDir() {
		return syscall.ENOTDIR
	}
	if err := unix.Access(mount, unix.W_OK|unix.X_OK); err != nil {
		return err // read-only, or no permission
	}
	var fs unix.Statfs_t
	if err := unix.Statfs(mount, &fs); err != nil {
		return err
	}
	// Some filesystems report no capacity at all.
	if free := fs.Bavail * uint64(fs.Bsize); fs.Blocks > 0 && free < uint64(space) {
		return fmt.Errorf("not enough space: the workloads need %s, and %s is free; lower --size",
			humanize.IBytes(uint64(space)), humanize.IBytes(free))
	}
	return nil
}

func withoutPath(err error) error {
	if pathErr, ok := errors.AsType[*os.PathError](err); ok {
		return pathErr.Err
	}
	return err
}
