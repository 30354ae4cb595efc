package power

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

const diskBytes = 512 << 20 // sparse

// disk is a filesystem on a loop device.
type disk struct {
	t    *testing.T
	path string // where it is mounted
}

func newDisk(t *testing.T, path, kind string) disk {
	d := disk{t, path}
	expect.NoError(t, os.Mkdir(path, 0o755), os.WriteFile(d.image(), nil, 0o600), os.Truncate(d.image(), diskBytes))
	options := map[string][]string{"ext4": {"-b", "4096"}}[kind] // as on a large disk
	d.run("mkfs."+kind, append(options, "-q", d.image())...)
	d.mount()
	return d
}

func (d disk) image() string { return d.path + ".img" }

func (d disk) run(program string, args ...string) {
	d.t.Helper()
	if out, err := exec.Command(program, args...).CombinedOutput(); err != nil {
		d.t.Fatalf("%s %q: %v: %s", program, args, err, out)
	}
}

func (d disk) mount() { d.run("mount", "-o", "loop", d.image(), d.path) }

// commitJournal does what the filesystem's timer may do at any moment: names and sizes become durable,
// but not the data in the page cache.
func (d disk) commitJournal() {
	f, err := os.CreateTemp(d.path, "commit")
	expect.NoError(d.t, err)
	expect.NoError(d.t, os.Remove(f.Name()), f.Sync(), f.Close())
}

// shutDown makes the filesystem drop whatever it has not written yet.
func (d disk) shutDown() {
	const shutdown, noLogFlush = 0x8004587d, 2 // the same for ext4 and XFS; see ioctl_xfs_goingdown(2)
	f, err := os.Open(d.path)
	expect.NoError(d.t, err)
	expect.NoError(d.t, unix.IoctlSetPointerInt(int(f.Fd()), shutdown, noLogFlush), f.Close())
}

// reboot replays the journal. The kernel's boot ID cannot change, so the recorded one does.
func (d disk) reboot() {
	cluster.Until(d.t, cluster.StopLimit, d.path+" is unmounted", func() error { return unix.Unmount(d.path, 0) })
	d.mount()
	boot := filepath.Join(d.path, "boot")
	if _, err := os.Stat(boot); !errors.Is(err, fs.ErrNotExist) {
		f, err := os.OpenFile(boot, os.O_WRONLY|os.O_TRUNC|os.O_SYNC, 0)
		expect.NoError(d.t, err)
		_, err = f.WriteString("an earlier boot\n")
		expect.NoError(d.t, err, f.Close())
	}
}
