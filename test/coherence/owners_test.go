package coherence

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
)

func init() {
	cluster.Register("new owners", newOwners)
	cluster.Register("previous owners", previousOwners)
}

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

// A call on a descriptor looks nothing up, so the kernel judges it by the owner and mode that it has cached.
func TestPreviousOwnerAndModeGrantNothing(t *testing.T) { // G4
	cluster.NeedsRoot(t, "to give files away")
	c, a, b := two(t)
	c.Shell(a.Path, "chmod 777 .")
	c.Job("previous owners", a.Path, b.Path).Must()
}

// previousOwners calls as a user and as root, both in group 2000 and with at most CAP_CHOWN.
func previousOwners(mounts []string) error {
	type access struct{ uid, gid, mode int }
	type call func(fd int, path string) error
	var (
		chmod     call = func(fd int, _ string) error { return unix.Fchmod(fd, 0o2755) }
		chgrp     call = func(fd int, _ string) error { return unix.Fchown(fd, -1, 2000) }
		touch     call = func(fd int, _ string) error { return unix.Futimes(fd, nil) }
		removeACL call = func(fd int, _ string) error { return unix.Fremovexattr(fd, "system.posix_acl_access") }
		allocate  call = func(fd int, _ string) error { return unix.Fallocate(fd, 0, 0, 1) }
		link      call = func(fd int, path string) error {
			return unix.Linkat(0, fmt.Sprint("/proc/self/fd/", fd), 0, path+".link", unix.AT_SYMLINK_FOLLOW)
		}
	)
	set := func(path string, a access) error {
		return errors.Join(os.Chown(path, a.uid, a.gid), unix.Chmod(path, uint32(a.mode)))
	}
	protected, err := os.ReadFile("/proc/sys/fs/protected_hardlinks")
	c := &check{}
	c.done(err, "read the setting")
	var linkError error
	if strings.HasPrefix(string(protected), "1") {
		linkError = unix.EPERM
	}
	for _, me := range []int{1002, 0} {
		mine, theirs := access{me, 2000, 0o644}, access{3000, 3000, 0o644}
		open, setID := access{3000, 3000, 0o666}, access{3000, 3000, 0o6777}
		for name, test := range map[string]struct {
			before, after access
			capabilities  uint32
			call          call
			want          error
			wantMode      int
		}{
			"chmod":                 {mine, theirs, 0, chmod, unix.EPERM, 0o644},
			"chgrp":                 {mine, theirs, 0, chgrp, unix.EPERM, 0o644},
			"touch":                 {mine, theirs, 0, touch, unix.EACCES, 0o644},
			"touch by a writer":     {mine, open, 0, touch, nil, 0o666},
			"remove an ACL":         {mine, theirs, 0, removeACL, unix.EPERM, 0o644},
			"chmod in a new group":  {access{me, 3000, 0o644}, mine, 0, chmod, unix.ESTALE, 0o644},
			"chmod outside a group": {mine, access{me, 3000, 0o644}, 0, chmod, nil, 0o755},
			"chgrp outside a group": {mine, access{me, 3000, 0o2644}, 0, chgrp, nil, 0o644},
			"chgrp with CAP_CHOWN":  {mine, theirs, 1 << unix.CAP_CHOWN, chgrp, nil, 0o644},
			"chgrp a set-ID file":   {open, setID, 1 << unix.CAP_CHOWN, chgrp, unix.EPERM, 0o6777},
			"allocate":              {open, setID, 0, allocate, nil, 0o777},
			"link":                  {open, setID, 0, link, linkError, 0o6777},
		} {
			name = fmt.Sprint(name, " as ", me)
			here, there := filepath.Join(mounts[0], name), filepath.Join(mounts[1], name)
			fd, err := unix.Open(here, unix.O_RDWR|unix.O_CREAT, 0)
			var stat unix.Stat_t
			c.done(errors.Join(err, set(here, test.before), unix.Fstat(fd, &stat), set(there, test.after)), name)
			result := make(chan error)
			go func() {
				runtime.LockOSThread() // the thread ends with the goroutine
				capabilities := [2]unix.CapUserData{{Effective: test.capabilities, Permitted: test.capabilities}}
				err := errors.Join(unix.Setfsgid(2000), unix.Setfsuid(me),
					unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &capabilities[0]))
				if err == nil {
					err = test.call(fd, here)
				}
				result <- err
			}()
			got := <-result
			c.done(errors.Join(unix.Fstat(fd, &stat), unix.Close(fd)), name)
			if mode := int(stat.Mode & 0o7777); got != test.want || mode != test.wantMode {
				c.done(fmt.Errorf("%v with mode %o, want %v with %o", got, mode, test.want, test.wantMode), name)
			}
		}
	}
	return c.err()
}
