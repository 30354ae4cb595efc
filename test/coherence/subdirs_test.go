package coherence

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
)

func init() { cluster.Register("subdirectory entries", subdirectoryEntries) }

// In a contended directory, only the lease on a subdirectory covers the kernel's entry for it.
func TestSubdirectoriesOfAContendedDirectory(t *testing.T) { // G4
	c, a, b := two(t)
	c.Job("subdirectory entries", a.Path, b.Path).Must()
}

// subdirectoryEntries has one mount walk through the name x, before the other changes it in every way.
func subdirectoryEntries(mounts []string) error {
	a, b := sharedDir(mounts)
	rename := func(from, to string, flags uint) error {
		return unix.Renameat2(unix.AT_FDCWD, a+from, unix.AT_FDCWD, a+to, flags)
	}
	const rounds = 20
	c := &check{}
	c.done(mkdirs(a, "elsewhere"), "mkdir")
	for round := range rounds {
		for name, change := range map[string]struct {
			apply func(x, y string) error
			want  error // of a walk to x, and then to the file that only y had
		}{
			"removed":   {func(x, _ string) error { return unix.Rmdir(a + x) }, fs.ErrNotExist},
			"renamed":   {func(x, _ string) error { return rename(x, x+".new", 0) }, fs.ErrNotExist},
			"moved":     {func(x, _ string) error { return rename(x, "/elsewhere"+x, 0) }, fs.ErrNotExist},
			"replaced":  {func(x, y string) error { return rename(y, x, 0) }, nil},
			"exchanged": {func(x, y string) error { return rename(x, y, unix.RENAME_EXCHANGE) }, nil},
		} {
			x, y := fmt.Sprint("/x-", name, round), fmt.Sprint("/y-", name, round)
			c.done(errors.Join(mkdirs(a, x, y), put(a+y+"/file", 0)), "prepare "+x)
			c.done(openPath(b+x), "open "+x)
			c.done(change.apply(x, y), "change "+x)
			err := openPath(b + x)
			if err == nil && change.want == nil {
				err = get(b + x + "/file")
			}
			if !errors.Is(err, change.want) {
				return fmt.Errorf("%s: got %v, want %v", x, err, change.want)
			}
		}
	}
	return c.err()
}

// openPath resolves a path and does no more. Unlike stat, it leaves the directory contended.
func openPath(path string) error {
	fd, err := unix.Open(path, unix.O_PATH, 0)
	if err != nil {
		return os.NewSyscallError("open", err)
	}
	return unix.Close(fd)
}
