//go:build machines

package machines

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/internal/expect"
)

// A container runs systemd as in test/packages. All its files are on an XFS image of its own.
type container struct {
	name, dir string

	pid    int
	disk   *os.File // the root of the mounted image
	cgroup *os.File
}

func (c *container) createDisks(t *testing.T) {
	local(t, c.dir, "truncate -s 16G disk; mkfs.xfs -q disk; mkdir state")
}

// keepOnlyDataDisk makes the container, which is off, a new machine with the old /srv/disk1.
func (c *container) keepOnlyDataDisk(t *testing.T) {
	local(t, c.dir, `mount -t xfs -o loop disk state
		find state -mindepth 1 -maxdepth 1 ! -name disk1 -exec rm -rf --one-file-system {} +
		umount state`)
	awaitDetached(t, c.dir, "disk")
}

func (c *container) start(t *testing.T) *exec.Cmd {
	cgroup := local(t, c.dir, `mount -t xfs -o loop disk state
		cp /run/hosts state
		mkdir -p state/upper/var/log/journal
		ip link set "$1" up
		cgroups=$(findmnt --first-only --types cgroup2 --noheadings --output TARGET)
		mktemp -d "$cgroups$(sed -n s/^0:://p /proc/self/cgroup)/distrifs-test-XXXXXX"`,
		c.name)
	var err error
	c.disk, err = os.Open(c.dir + "/state")
	expect.NoError(t, err, os.Chmod(cgroup, 0o755))
	c.cgroup, err = os.Open(cgroup)
	expect.NoError(t, err)
	console, err := os.Create(c.dir + "/console")
	expect.NoError(t, err)
	defer console.Close()

	cmd := exec.Command("nsenter", "--net=/run/netns/"+c.name, "unshare", "--cgroup", "../packages/boot", c.disk.Name(), c.name)
	cmd.Stdout, cmd.Stderr = console, console
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  unix.CLONE_NEWNS | unix.CLONE_NEWPID | unix.CLONE_NEWUTS | unix.CLONE_NEWIPC,
		UseCgroupFD: true, CgroupFD: int(c.cgroup.Fd()), Setsid: true,
	}
	expect.NoError(t, cmd.Start())
	c.pid = cmd.Process.Pid
	// Until the container has changed its root, a command for it would change this machine.
	until(t, func() error {
		inside, _ := os.Stat(fmt.Sprintf("/proc/%d/root/", c.pid))
		own, _ := os.Stat(c.disk.Name() + "/root")
		if !os.SameFile(inside, own) {
			return fmt.Errorf("%s does not boot; see %s", c.name, console.Name())
		}
		return nil
	})
	return cmd
}

func (c *container) command(ctx context.Context, script string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "nsenter", "--target", strconv.Itoa(c.pid),
		"--mount", "--uts", "--ipc", "--net", "--pid", "--root", "bash", "-c", script)
	cmd.Env = []string{"PATH=/usr/sbin:/usr/bin", "HOME=/root", "LANG=C.UTF-8"}
	return cmd
}

func (c *container) systemLog(t *testing.T) string {
	return local(t, c.dir, "journalctl --quiet --directory state/upper/var/log/journal _PID=1")
}

// dropUnsynced freezes the services, so that they cannot react, and stops all writes to the image.
func (c *container) dropUnsynced(t *testing.T) {
	const goingDown, noLogFlush = 0x8004587d, 2 // see ioctl_xfs_goingdown(2)
	expect.NoError(t, os.WriteFile(c.cgroup.Name()+"/cgroup.freeze", []byte("1"), 0),
		unix.IoctlSetPointerInt(int(c.disk.Fd()), goingDown, noLogFlush))
}

// release also takes the link down, because a host that is off does not refuse connections.
func (c *container) release(t *testing.T) {
	expect.NoError(t, c.disk.Close(), c.cgroup.Close())
	local(t, c.dir, `ip link set "$1" down; umount state; find "$2" -type d -delete`, c.name, c.cgroup.Name())
	awaitDetached(t, c.dir, "disk")
}

// awaitDetached waits until no loop device uses an image.
func awaitDetached(t *testing.T, dir, image string) {
	until(t, func() error {
		if loop := local(t, dir, `losetup --associated "$1"`, image); loop != "" {
			return fmt.Errorf("still in use: %s", loop)
		}
		return nil
	})
}
