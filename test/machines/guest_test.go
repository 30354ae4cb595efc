//go:build machines

package machines

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"syscall"
	"testing"

	"github.com/distrifs/distrifs/test/internal/expect"
)

const (
	dataDisk = "virtio-blk-pci,drive=data"

	// The console gets the warnings of the kernel and of systemd. The last line speeds up emulation:
	// with random addresses, QEMU would translate the libraries again for each process, and with
	// precise timers, the short sleeps of Go's runtime would keep it switching threads.
	kernelFlags = "root=/dev/vda rootfstype=ext4 console=ttyS0 loglevel=5 printk.devkmsg=on " +
		"systemd.log_target=kmsg systemd.show_status=false " +
		"norandmaps highres=off init_on_alloc=0 audit=0 mitigations=off tsc=reliable no_timer_check cryptomgr.notests"
)

// A guest is server3's virtual machine.
type guest struct {
	dir         string
	withoutDisk bool // boot without the data disk
	monitor     io.Writer
}

func (g *guest) createDisks(t *testing.T) {
	local(t, g.dir, `cp --sparse=always "$1" root; truncate -s 16G data`, *buildDir+"/image/disk")
}

func (g *guest) start(t *testing.T) *exec.Cmd {
	// This CPU lacks the instructions for AES and CRC, which are slower to emulate than plain code.
	cmd := exec.Command("qemu-system-x86_64", "-accel", "tcg", "-cpu", "qemu64", "-m", "1G",
		"-nodefaults", "-no-reboot", "-display", "none", "-monitor", "stdio", "-device", "virtio-rng",
		"-chardev", "file,id=console,path=console,append=on", "-serial", "chardev:console",
		"-drive", "id=root,file=root,format=raw,if=none,cache=unsafe", "-device", "virtio-blk-pci,drive=root",
		"-drive", "id=data,file=data,format=raw,if=none,cache=unsafe",
		"-nic", "tap,ifname=guest,script=no,downscript=no,model=virtio-net-pci",
		"-kernel", *buildDir+"/image/kernel", "-initrd", *buildDir+"/image/initrd",
		"-append", kernelFlags)
	if !g.withoutDisk {
		cmd.Args = append(cmd.Args, "-device", dataDisk)
	}
	cmd.Dir, cmd.Stderr = g.dir, os.Stderr
	// Linux shares the CPU between sessions, so a build beside the test does not starve the guest.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	monitor, err := cmd.StdinPipe()
	expect.NoError(t, err, os.RemoveAll(g.dir+"/ssh"), cmd.Start())
	g.monitor = monitor
	return cmd
}

func (g *guest) plugDisk(t *testing.T) {
	_, err := fmt.Fprintln(g.monitor, "device_add", dataDisk)
	expect.NoError(t, err)
	g.withoutDisk = false
}

func (g *guest) systemLog(t *testing.T) string {
	text, err := os.ReadFile(g.dir + "/console")
	expect.NoError(t, err)
	return string(text)
}

// All scripts of one boot share a connection.
func (g *guest) command(ctx context.Context, script string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "ssh", "-F", "none", "-i", *buildDir+"/image/key",
		"-oBatchMode=yes", "-oLogLevel=ERROR", "-oStrictHostKeyChecking=no", "-oUserKnownHostsFile=/dev/null",
		"-oKexAlgorithms=curve25519-sha256", "-oConnectTimeout=30",
		"-oControlMaster=auto", "-oControlPersist=yes", "-oControlPath=ssh",
		"root@10.9.0.3", script)
	cmd.Dir = g.dir
	return cmd
}

// A guest's page cache ends with QEMU.
func (*guest) dropUnsynced(*testing.T) {}

func (*guest) release(*testing.T) {}
