package coherence

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
)

func init() { cluster.Register("new owners", newOwners) }

// The kernel checks chmod against the owner that it has cached, and asks only if it looks the name up.
func TestNewOwnerMayChmodAtOnce(t *testing.T) { // G4
	cluster.NeedsRoot(t, "to give files away")
	c, a, b := two(t)
	c.Shell(a.Path, "chmod 755 .")
	c.Job("new owners", a.Path, b.Path).Must()
}

// newOwners has one mount cache the name x in every way, before the other gives x away.
func newOwners(mounts []string) error {
	const owner = 1002
	create := func(path string) error { return os.WriteFile(path, nil, 0o644) }
	stat := func(path string) error { _, err := os.Lstat(path); return err }
	c := &check{}
	for name, prepare := range map[string]func(here, there string) error{
		"created":   func(here, _ string) error { return create(here + "/x") },
		"directory": func(here, _ string) error { return os.Mkdir(here+"/x", 0o755) },
		"looked up": func(here, there string) error { return errors.Join(create(there+"/x"), stat(here+"/x")) },
		"listed": func(here, there string) error {
			err := create(there + "/x")
			_, listed := os.ReadDir(here)
			return errors.Join(err, listed)
		},
		"renamed": func(here, _ string) error { return errors.Join(create(here+"/y"), os.Rename(here+"/y", here+"/x")) },
		"exchanged": func(here, _ string) error {
			return errors.Join(create(here+"/x"), create(here+"/y"),
				unix.Renameat2(unix.AT_FDCWD, here+"/y", unix.AT_FDCWD, here+"/x", unix.RENAME_EXCHANGE))
		},
		"linked": func(here, _ string) error {
			return errors.Join(create(here+"/y"), os.Link(here+"/y", here+"/x"), stat(here+"/x"))
		},
		"written elsewhere": func(here, there string) error {
			return errors.Join(create(here+"/x"), os.WriteFile(there+"/x", []byte("data"), 0))
		},
		"contended directory": func(here, there string) error {
			err := os.Mkdir(here+"/x", 0o755)
			for i := range 4 {
				err = errors.Join(err, create(fmt.Sprint(there, "/x/b", i)), create(fmt.Sprint(here, "/x/a", i)))
			}
			return err
		},
	} {
		for round := range 4 {
			dir := fmt.Sprint(name, round)
			here, there := filepath.Join(mounts[0], dir), filepath.Join(mounts[1], dir)
			c.done(os.Mkdir(filepath.Join(mounts[round%2], dir), 0o755), "mkdir")
			if round >= 2 { // both have shared leases
				c.done(errors.Join(stat(here+"/."), stat(there+"/.")), "stat")
			}
			c.done(prepare(here, there), name)
			c.done(os.Chown(there+"/x", owner, -1), name+": chown")
			c.done(chmodAs(owner, here, "x"), dir+": chmod by the new owner")
		}
	}
	return c.err()
}

func chmodAs(uid int, dir, name string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer d.Close()
	result := make(chan error)
	go func() {
		runtime.LockOSThread() // the thread ends with the goroutine
		result <- errors.Join(unix.Setfsuid(uid), unix.Fchmodat(int(d.Fd()), name, 0o700, 0))
	}()
	return <-result
}
