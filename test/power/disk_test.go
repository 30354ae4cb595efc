package power

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

const diskBytes = 512 << 20 // sparse

type filesystem struct {
	name         string
	mkfsArgs     []string
	mountOptions string
	reflinks     bool
}

// The options give ext4 the blocks of a large disk, and avoid zeroing and discards, which the devices
// do not offer.
var filesystems = []filesystem{
	{"ext4", []string{"-b", "4096"}, "noinit_itable", false},
	{"xfs", nil, "nodiscard", true},
	{"btrfs", nil, "nodiscard", true},
}

// disk is a filesystem on a loop device with a volatile write cache.
type disk struct {
	filesystem
	*device // of this boot

	t      *testing.T
	path   string // where it is mounted
	medium *os.File
}

func newDisk(t *testing.T, s *supply, path, image string, kind filesystem) *disk {
	medium, err := os.Create(image)
	expect.NoError(t, err)
	expect.NoError(t, os.Mkdir(path, 0o755), medium.Truncate(diskBytes))
	d := &disk{filesystem: kind, t: t, path: path, medium: medium}
	d.format(image)
	d.mount(s)
	return d
}

// formatting keeps unmounts from mkfs.btrfs, which inspects the loop devices of all sites and fails if
// one vanishes meanwhile.
var formatting sync.RWMutex

func (d *disk) format(image string) {
	formatting.RLock()
	defer formatting.RUnlock()
	d.run("mkfs."+d.name, append([]string{"-q", image}, d.mkfsArgs...)...)
}

func (d *disk) unmount(flags int) error {
	formatting.Lock()
	defer formatting.Unlock()
	return unix.Unmount(d.path, flags)
}

func (d *disk) String() string { return fmt.Sprintf("%s (%s)", filepath.Base(d.path), d.name) }

func (d *disk) run(program string, args ...string) {
	d.t.Helper()
	if out, err := exec.Command(program, args...).CombinedOutput(); err != nil {
		d.t.Fatalf("%s %q: %v: %s", program, args, err, out)
	}
}

func (d *disk) mount(s *supply) {
	var file string
	d.device, file = s.attach(d.medium, d.path)
	d.run("mount", "-t", d.name, "-o", "loop,"+d.mountOptions, file, d.path)
}

// commitJournal does what the filesystem's timer may do at any moment: names and sizes become durable,
// but not the data in the page cache.
func (d *disk) commitJournal() {
	d.run("sh", "-ec", `exec 3>"$0"; rm "$0"; sync /dev/fd/3`, d.path+"/commit")
}

// reboot loses the cache and replays the journal. The kernel's boot ID cannot change, so the recorded
// one does. It returns what became of the unflushed writes.
func (d *disk) reboot(seed uint64) string {
	cluster.Until(d.t, cluster.StopLimit, d.path+" is unmounted", func() error { return d.unmount(0) })
	kept, unflushed, err := d.loseCache(rand.New(rand.NewPCG(seed, 0)))
	expect.NoError(d.t, err)
	d.mount(d.supply)
	d.run("sh", "-ec", `[ ! -e "$0" ] || { echo an earlier boot >"$0"; sync "$0"; }`, d.path+"/boot")
	return fmt.Sprintf("%v %d/%d", d, kept, unflushed)
}
