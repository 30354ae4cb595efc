package coherence

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/test/cluster"
)

func init() {
	cluster.Register("moved", moved)
	cluster.Register("mkdir-moved", mkdirMoved)
	cluster.Register("rename-moved", renameMoved)
	cluster.Register("overtaken-rename", overtakenRename)
}

// The kernel does not repeat the lookup of a mkdir that has failed with ESTALE.
func TestMkdirFindsAMovedDirectoryWhileItsOldParentIsBusy(t *testing.T) { // G4
	c, a, b := two(t)
	c.Job("mkdir-moved", a.Path, b.Path).Must()
}

func mkdirMoved(args []string) error {
	a, b := args[0], args[1]
	c := &check{}
	c.done(errors.Join(os.Mkdir(a+"/from", 0o755), os.Mkdir(a+"/to", 0o755)), "mkdir")
	var stop atomic.Bool
	busy := make(chan error)
	go func() {
		var err error
		for err == nil && !stop.Load() {
			err = errors.Join(os.Mkdir(b+"/from/busy", 0o755), syscall.Rmdir(b+"/from/busy"))
		}
		busy <- err
	}()
	for round := range 20 {
		from, to := fmt.Sprint("/from/", round), fmt.Sprint("/to/", round)
		c.done(os.MkdirAll(a+from+"/inner", 0o755), "mkdir")
		_, err := os.Stat(b + from + "/inner") // which keeps the parent's dentry in the cache
		c.done(errors.Join(err, os.Rename(a+from, a+to)), "move")
		if round%2 == 1 {
			c.done(os.Mkdir(a+from, 0o755), "use the old name again")
		}
		err = syscall.Mkdir(b+to, 0o755)
		c.that(err == syscall.EEXIST, "round %d: mkdir of the moved directory: %v", round, err)
	}
	stop.Store(true)
	c.done(<-busy, "change the old parent")
	return c.err()
}

// A rename between directories holds the lock that the kernel needs to move a dentry that is in use.
func TestRenameFindsMovedDirectoriesThatAreInUse(t *testing.T) { // G4
	c, a, b := two(t)
	c.Job("rename-moved", a.Path, b.Path).Must()
}

func renameMoved(args []string) error {
	c := &check{}
	for name, test := range map[string]struct {
		from, to string
		flags    uint
		file     string // which shows that the rename was made
	}{
		"source":         {"/p/x", "/q/z", 0, "/q/z/open"},
		"both":           {"/p/x", "/q/y", unix.RENAME_EXCHANGE, "/q/y/sub/open"},
		"parents":        {"/p/x/open", "/q/y/new", 0, "/q/y/new"},
		"ancestors":      {"/p/x/sub/open", "/q/y/inner/new", 0, "/q/y/inner/new"},
		"in one parent":  {"/p/x/open", "/p/x/new", 0, "/p/x/new"},
		"nested parents": {"/p/x/w/open", "/new", 0, "/new"},
	} {
		a, b := args[0]+"/"+name, args[1]+"/"+name
		c.done(errors.Join(os.Mkdir(a, 0o755), mkdirs(a, "p", "q", "w", "x", "x/sub", "y", "y/inner")), "mkdir")
		for _, dir := range []string{"/w", "/x", "/x/sub", "/y"} {
			f, err := os.Create(b + dir + "/open")
			if err != nil {
				return err
			}
			defer f.Close()
		}
		c.done(errors.Join(os.Rename(a+"/w", a+"/x/w"), os.Rename(a+"/x", a+"/p/x"), os.Rename(a+"/y", a+"/q/y")), "move")
		c.done(unix.Renameat2(unix.AT_FDCWD, b+test.from, unix.AT_FDCWD, b+test.to, test.flags), "rename "+name)
		c.done(errors.Join(openPath(a+test.file), openPath(b+test.file)), "look after "+name)
	}
	return c.err()
}

// A folder that one mount has moved is there for the other, whatever that one renames meanwhile.
func TestMovedFoldersAreFoundAmongRenames(t *testing.T) { // G4
	testsize.Long(t)
	c, a, b := two(t)
	c.Job("moved", a.Path, b.Path).Must()
}

// moved has one mount move folders that the other knows, which looks at them while it does nothing but rename, from folder to
// folder. Then that one moves them on, without a look at them.
func moved(args []string) error {
	const rounds, renaming = 90, 3
	a, b := args[0], args[1]
	c := &check{}
	for _, dir := range []string{"from", "to", "third"} {
		c.done(os.Mkdir(filepath.Join(a, dir), 0o755), "mkdir")
	}
	var stop atomic.Bool
	var others sync.WaitGroup
	errs := make([]error, renaming)
	for i := range renaming {
		others.Go(func() { errs[i] = renameToAndFro(fmt.Sprintf("%s/%d", b, i), &stop) })
	}
	for round := range rounds {
		name := fmt.Sprint("folder-", round)
		c.done(os.MkdirAll(filepath.Join(a, "from", name, "inner"), 0o755), "mkdir")
		if round%2 == 0 {
			_, err := os.Stat(filepath.Join(b, "from", name, "inner"))
			c.done(err, "stat before")
		} else {
			_, err := os.ReadDir(filepath.Join(b, "from"))
			c.done(err, "list before")
		}
		c.done(os.Rename(filepath.Join(a, "from", name), filepath.Join(a, "to", name)), "move")
		if round%3 > 0 {
			_, err := os.Stat(filepath.Join(b, "to", name, "inner"))
			c.done(err, "stat")
		}
		c.done(os.Rename(filepath.Join(b, "to", name), filepath.Join(b, "third", name)), "move on")
	}
	stop.Store(true)
	others.Wait()
	for _, err := range errs {
		c.done(err, "rename")
	}
	return c.err()
}

// renameToAndFro moves a file between two folders until it is told to stop.
func renameToAndFro(path string, stop *atomic.Bool) error {
	here, there := path+"-here", path+"-there"
	for _, dir := range []string{here, there} {
		if err := os.Mkdir(dir, 0o755); err != nil {
			return err
		}
	}
	if err := os.WriteFile(filepath.Join(here, "file"), nil, 0o644); err != nil {
		return err
	}
	for !stop.Load() {
		if err := os.Rename(filepath.Join(here, "file"), filepath.Join(there, "file")); err != nil {
			return err
		}
		here, there = there, here
	}
	return nil
}

// Another mount swaps two directories after the kernel has looked one up for a rename. The kernel then
// moves the wrong dentry, and has both directories in the wrong parent.
func TestDirectoriesAreFoundAfterAnOvertakenRename(t *testing.T) { // G4
	cluster.NeedsLeases(t)
	c, g := cluster.Start(t, cluster.Options{Memory: true}), gate(t.TempDir())
	other := c.Mount()
	home := heldMount(t, c, false, func(send func()) {
		g.pass()
		send()
	})
	for _, state := range []string{"unused", "open"} {
		c.Job("overtaken-rename", home, other.Path, string(g), state).Must()
	}
}

func overtakenRename(args []string) error {
	home, other, g, c := args[0]+"/"+args[3], args[1]+"/"+args[3], gate(args[2]), &check{}
	for _, dir := range []string{"/p/a/inner", "/p/b/inner", "/q"} { // inner keeps its parent's dentry
		c.done(os.MkdirAll(home+dir, 0o755), "mkdir")
	}
	a, b := inodeAt(home+"/p/a"), inodeAt(home+"/p/b")
	if args[3] == "open" { // no invalidation removes that dentry
		dir, err := os.Open(home + "/p/b")
		c.done(err, "open")
		defer dir.Close()
	}
	finish := g.start(func() error { return syscall.Rename(home+"/p/b", home+"/q/b") })
	c.done(exchangeNames(other+"/p/a", other+"/p/b"), "exchange elsewhere")
	c.done(finish(), "rename")
	c.done(exchangeNames(home+"/p/a", home+"/q/b"), "exchange")
	c.that(inodeAt(home+"/p/a") == a && inodeAt(home+"/q/b") == b, "the directories have the wrong names")
	return c.err()
}
