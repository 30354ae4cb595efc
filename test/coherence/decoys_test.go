package coherence

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
)

func init() { cluster.Register("renamed open files", renamedOpenFiles) }

// A thread that has just seen a file under its old name finds a decoy under the new one. The kernel
// applies a removal or rename to that, so the mount must invalidate the attributes of the real inode.
func TestAnOpenFileSeesChangesOfItsNewName(t *testing.T) { // G4
	c, a, b := two(t)
	c.Job("renamed open files", a.Path, b.Path).Must()
}

func renamedOpenFiles(mounts []string) error {
	a, b := sharedDir(mounts)
	runtime.LockOSThread()
	for round := range 20 {
		for name, change := range map[string]func(path string) error{
			"removed":  unix.Unlink,
			"replaced": func(path string) error { return unix.Rename(path+".other", path) },
			"renamed":  func(path string) error { return unix.Rename(path, path+".new") },
		} {
			dir := fmt.Sprint("/", name, round)
			if err := changeNewName(a+dir, b+dir, change); err != nil {
				return fmt.Errorf("%s: %w", dir, err)
			}
		}
	}
	return nil
}

// changeNewName has mount b rename a file that both have open. Mount a then changes the new name.
func changeNewName(a, b string, change func(path string) error) error {
	if err := errors.Join(os.MkdirAll(a+"/sub", 0o755), put(a+"/sub/new.other", 0), put(b+"/contended", 0), put(a+"/old", 0)); err != nil {
		return err
	}
	here, err := os.Open(a + "/old")
	if err != nil {
		return err
	}
	defer here.Close()
	there, err := os.Open(b + "/old")
	if err != nil {
		return err
	}
	defer there.Close()
	var got, want unix.Stat_t
	if err := errors.Join(openPath(a+"/old"), unix.Rename(b+"/old", b+"/sub/new"), unix.Fstat(int(here.Fd()), &got),
		change(a+"/sub/new"), unix.Fstat(int(here.Fd()), &got), unix.Fstat(int(there.Fd()), &want)); err != nil {
		return err
	}
	if got.Nlink != want.Nlink || got.Ctim != want.Ctim {
		return fmt.Errorf("%d links and ctime %v, but the other mount has %d and %v", got.Nlink, got.Ctim, want.Nlink, want.Ctim)
	}
	return nil
}
