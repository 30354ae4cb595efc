package volumes

import (
	"os"
	"strings"
	"syscall"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

func mountAt(c scene, path string, args ...string) *cluster.Mount {
	m := c.NewMount(args...)
	m.Args[len(m.Args)-2] += ":" + path
	m.Launch()
	m.WaitReady()
	return m
}

// listedNumbers returns d_ino of each entry, with the dots.
func listedNumbers(t *testing.T, dir string) map[string]uint64 {
	f, err := os.Open(dir)
	expect.NoError(t, err)
	defer f.Close()
	buffer, numbers := make([]byte, 1<<16), map[string]uint64{}
	n, err := unix.Getdents(int(f.Fd()), buffer)
	expect.NoError(t, err)
	for at := 0; at < n; {
		e := (*unix.Dirent)(unsafe.Pointer(&buffer[at]))
		numbers[unix.ByteSliceToString(buffer[at+int(unsafe.Offsetof(e.Name)):])] = e.Ino
		at += int(e.Reclen)
	}
	return numbers
}

func TestMountOfASnapshotShowsLiveNumbers(t *testing.T) {
	c := newScene(t, cluster.Options{Chunkservers: 1})
	// The files must get slots that were used before, or a slot alone would pass for the number.
	cl := c.Client()
	cluster.Until(t, snapshotLimit, "a slot is used again", func() error {
		expect.NoError(t, cl.RemoveAll(t.Context(), "/v"))
		expect.NoError(t, cl.MkdirAll(t.Context(), "/v/d/sub", 0o755))
		if attr, err := cl.Stat(t.Context(), "/v/d/sub"); err != nil || attr.Inode.Generation() > 0 {
			return err
		}
		return syscall.EAGAIN
	})
	live, live32 := c.Mount(), c.Mount("-o", "inode32")
	c.Shell(live.Path+"/v", "echo old >d/changed; echo x >d/kept; ln d/kept link; echo y >d/removed; ln -s d symlink; sync d/*")
	const describe = `find . -printf '%p %i %n %C@\n' | sort; stat -c %i,%W d/kept`
	want, want32, listed := c.Shell(live.Path+"/v", describe), c.Shell(live32.Path+"/v", describe), listedNumbers(t, live.Path+"/v/d")
	c.Tool("snapshot", "create", ":/v", "s").Must()
	c.Shell(live.Path+"/v", "echo new >d/changed; rm d/removed; rmdir d/sub; sync d/changed; df .")

	view := mountAt(c, "/v/.snapshots/s")
	check := func(m *cluster.Mount, want string) {
		t.Helper()
		if got := c.Shell(m.Path, describe); got != want {
			t.Errorf("the snapshot has\n%swant\n%s", got, want)
		}
	}
	for name, number := range listedNumbers(t, view.Path+"/d") {
		if number != listed[name] {
			t.Errorf("%s is listed as %d, and was %d", name, number, listed[name])
		}
	}
	check(view, want)
	_, err := view.Restart()
	expect.NoError(t, err)
	check(view, want)
	check(mountAt(c, "/v/.snapshots/s", "-o", "inode32"), want32)
	c.Shell(live.Path+"/v", "test ! d/kept -ef .snapshots/s/d/kept")

	// The tool must not take a path in that mount for the live one.
	if out := c.Tool("cat", view.Path+"/d/changed").Must(); strings.TrimSpace(out) != "old" {
		t.Errorf("cat prints %q", out)
	}
	c.Tool("cp", view.Path+"/d/changed", ":/v/d/changed").Must()
	c.prints(live.Path, "cat v/d/changed", "old")
}
