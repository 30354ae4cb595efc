package coherence

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/fusefs"
	"github.com/distrifs/distrifs/test/cluster"
)

var exchangesFlag = flag.Int("exchanges", 20, "changes in each case of TestAPathThatAlwaysExistsIsNeverStale")

func init() {
	cluster.Register("always exists", alwaysExists)
	cluster.Register("inside moved", insideMoved)
	cluster.Register("two nodes", twoNodes)
}

func TestAPathThatAlwaysExistsIsNeverStale(t *testing.T) { // G4
	eachMounter(t, func(c *cluster.Cluster, mount mounter) {
		c.Job("always exists", mount(c).Path, mount(c).Path, strconv.Itoa(*exchangesFlag)).Must()
	})
}

func alwaysExists(args []string) error {
	changes, _ := strconv.Atoi(args[2])
	between := func(root string) error { return exchangeNames(root+"/live/site", root+"/staging/site") }
	within := func(root string) error { return exchangeNames(root+"/live/site", root+"/live/next") }
	replace := func(root string) error {
		return errors.Join(os.WriteFile(root+"/live/site/sub/new", nil, 0o644), os.Rename(root+"/live/site/sub/new", root+"/live/site/sub/index"))
	}
	c := &check{}
	for name, test := range map[string]struct{ elsewhere, here func(root string) error }{
		"between parents":     {between, nil},
		"on both mounts":      {between, between},
		"within a parent":     {within, within},
		"within and between":  {within, between},
		"a file is replaced":  {replace, nil},
		"a file on its mount": {func(root string) error { return os.Chmod(root+"/live/site/sub", 0o755) }, replace},
	} {
		other, home := filepath.Join(args[0], name), filepath.Join(args[1], name)
		for _, dir := range []string{"/live/site/sub", "/live/next/sub", "/staging/site/sub"} {
			orPanic(errors.Join(os.MkdirAll(other+dir, 0o755), os.WriteFile(other+dir+"/index", nil, 0o644)))
		}
		var stop atomic.Bool
		var group errgroup.Group
		repeat := func(call func() error) {
			group.Go(func() (err error) {
				for err == nil && !stop.Load() {
					err = call()
				}
				return err
			})
		}
		index := home + "/live/site/sub/index"
		repeat(func() error { _, err := os.ReadFile(index); return err })
		repeat(func() error { _, err := os.Stat(index); return errors.Join(err, os.Chmod(index, 0o644)) })
		repeat(func() error { _, err := os.ReadDir(home + "/live"); return errors.Join(err, openPath(index)) })
		repeat(func() error {
			if err := unix.Mkdir(home+"/live/site", 0o755); err != unix.EEXIST {
				return fmt.Errorf("mkdir: %v", err)
			}
			return nil
		})
		if test.here != nil {
			repeat(func() error { return os.NewSyscallError("change here", test.here(home)) })
		}
		for range changes {
			orPanic(test.elsewhere(other))
		}
		stop.Store(true)
		c.done(group.Wait(), name)
	}
	return c.err()
}

// The kernel moves its dentry, so a working directory, a descriptor and a mount follow another mount's move.
func TestUsersOfAMovedDirectoryFollowIt(t *testing.T) { // G4
	cluster.NeedsRoot(t, "for a bind mount")
	eachMounter(t, func(c *cluster.Cluster, mount mounter) {
		c.Job("inside moved", mount(c).Path, mount(c).Path, t.TempDir()).Must()
	})
}

func insideMoved(args []string) error {
	other, home, local, c := args[0], args[1], args[2], &check{}
	orPanic(errors.Join(mkdirs(other, "p", "q", "r", "r/taken", "p/d", "p/d/below"), os.WriteFile(local+"/bound", nil, 0o644)))
	orPanic(errors.Join(os.Chdir(home+"/p/d"), unix.Mount(local, home+"/p/d/below", "", unix.MS_BIND, "")))
	defer unix.Unmount("below", unix.MNT_DETACH)
	orPanic(unix.Stat(home+"/r/taken", new(unix.Stat_t))) // its dentry is revalidated first
	from := "/p/d"
	for _, to := range []string{"/q/d", "/q/e", "/r/taken"} {
		orPanic(unix.Rename(other+from, other+to))
		// A mount that cannot see its callers first lets a lookup of the old name, or a move, end.
		for deadline := time.Now().Add(time.Minute); inodeAt(home+to+"/below/bound") == 0 && time.Now().Before(deadline); {
			time.Sleep(20 * time.Millisecond)
		}
		cwd, err := unix.Getwd()
		c.that(cwd == home+to && inodeAt(home+to+"/below/bound") != 0, "after the move to %s: getcwd gives %q, %v", to, cwd, err)
		c.that(inodeAt("..") == inodeAt(filepath.Dir(home+to)), "after the move to %s: the wrong parent", to)
		from = to
	}
	return c.err()
}

// The kernel has two inodes for a directory that it could not move, and they act as one.
func TestAnAliasIsTheSameDirectory(t *testing.T) { // G4
	cluster.NeedsLeases(t)
	cluster.NeedsRoot(t, "for open_by_handle_at")
	options := oneReplica
	options.Background = -1 // the job makes its own restarts
	c := cluster.Start(t, options)
	c.Job("two nodes", c.Mount().Path, c.Mount("-o", "inode32").Path).Must()
}

func twoNodes(args []string) error {
	other, home, c := args[0], args[1], &check{}
	orPanic(errors.Join(mkdirs(other, "p", "q", "p/d", "p/d/sub"), os.WriteFile(other+"/p/file", nil, 0o644)))
	openHandle := func(mount string, h unix.FileHandle) int {
		fd, err := unix.OpenByHandleAt(mustOpen(mount, "", unix.O_RDONLY), h, unix.O_RDONLY)
		orPanic(os.NewSyscallError("open_by_handle_at", err))
		return fd
	}
	old := mustOpen(home, "p/d", unix.O_RDONLY)
	before, _, err := unix.NameToHandleAt(old, "", unix.AT_EMPTY_PATH)
	orPanic(errors.Join(err, unix.Rename(other+"/p/d", other+"/q/d")))
	handle := before
	for range 10 { // an uncommon call gets an alias just after a rename between directories
		orPanic(errors.Join(unix.Rename(home+"/p/file", home+"/q/file"), unix.Rename(home+"/q/file", home+"/p/file")))
		if handle, _, err = unix.NameToHandleAt(unix.AT_FDCWD, home+"/q/d", 0); err != nil || string(handle.Bytes()) != string(before.Bytes()) {
			break
		}
		orPanic(exchangeNames(other+"/p", other+"/q"))
		orPanic(unix.Rename(other+"/p/d", other+"/q/d"))
	}
	c.that(err == nil && string(handle.Bytes()) != string(before.Bytes()), "no alias: %v", err)
	alias := openHandle(home, handle)

	stat := func(dir int, name string) (st unix.Stat_t) {
		_ = unix.Fstatat(dir, name, &st, unix.AT_EMPTY_PATH) // leaves inode 0
		return st
	}
	elsewhere := openHandle(other, handle)
	for _, event := range []func() error{
		func() error { return nil },
		func() error { _, err := fusefs.Restart(home); return err },
		func() error { return unix.Kill(workerOf(home), unix.SIGKILL) },
	} {
		orPanic(event())
		c.that(stat(old, "").Ino == stat(alias, "").Ino && stat(alias, "").Ino != 0, "the inode numbers differ")
		for i, through := range []int{old, alias, elsewhere} {
			agree := func(after string, exists bool, mode uint32) {
				for _, dir := range []int{old, alias} {
					c.that((stat(dir, "new").Ino != 0) == exists && stat(dir, "").Mode&0o777 == mode, "a node misses the %s through descriptor %d", after, i)
				}
			}
			agree("start", false, 0o755)
			orPanic(errors.Join(unix.Mknodat(through, "new", unix.S_IFREG|0o644, 0), unix.Fchmod(through, 0o700)))
			agree("creation", true, 0o700)
			orPanic(errors.Join(unix.Unlinkat(through, "new", 0), unix.Fchmod(through, 0o755)))
			agree("removal", false, 0o755)
		}
		// The kernel's entry for the file takes its timeout along.
		c.done(unix.Renameat(unix.AT_FDCWD, home+"/p/file", alias, "file"), "rename into the alias")
		c.done(unix.Rename(other+"/q/d/file", other+"/p/file"), "rename back")
		c.that(stat(alias, "file").Ino == 0, "the alias keeps an entry")
		err = unix.Renameat(unix.AT_FDCWD, home+"/q/d", old, "sub/d")
		c.that(err == unix.EINVAL, "a rename into itself: %v", err)
	}
	return c.err()
}
