package inspect

import (
	"fmt"
	"os"
	"os/exec"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/diagnosis"
)

// minOpenFiles leaves room for a connection to each of many chunkservers, or for many open chunks.
const minOpenFiles = 4096

func (d *findings) checkMachine() {
	var name unix.Utsname
	if unix.Uname(&name) == nil {
		d.checkKernel(unix.ByteSliceToString(name.Release[:]))
	}
	d.checkFUSE()
	var files unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_NOFILE, &files) == nil && files.Max < minOpenFiles {
		d.fail(diagnosis.Warning, "limits", fmt.Sprintf("A process may open only %d files.", files.Max),
			"Raise the hard limit to 65536: ulimit -Hn, or LimitNOFILE in a systemd unit.")
	} else if files.Max > 0 {
		d.pass("limits", fmt.Sprintf("A process may open %d files.", files.Max))
	}
}

// checkKernel goes by the release, because only a mount learns which FUSE features were backported.
func (d *findings) checkKernel(release string) {
	var major, minor int
	_, err := fmt.Sscanf(release, "%d.%d", &major, &minor)
	before := func(m int) bool { return major < 6 || major == 6 && minor < m }
	const logged = "A newer kernel is faster. A mount logs the FUSE features that it misses."
	switch name := "Linux " + release; {
	case err != nil || before(1):
		d.fail(diagnosis.Warning, "kernel", name+" is not supported for mounts.", "Use Linux 6.1 or later.")
	case before(2):
		d.fail(diagnosis.OK, "kernel", name+" is supported, but caches no directory entries and has slower O_DIRECT and O_APPEND.", logged)
	case before(6):
		d.fail(diagnosis.OK, "kernel", name+" is supported, but has slower O_DIRECT and O_APPEND.", logged)
	case before(16):
		d.fail(diagnosis.OK, "kernel", name+" is supported, but new files cannot bypass its page cache.", "Linux 6.16 writes large files faster.")
	default:
		d.pass("kernel", name+" has every FUSE feature that a mount uses.")
	}
}

// checkFUSE only warns, because servers and the file commands need no mount.
func (d *findings) checkFUSE() {
	if err := unix.Access("/dev/fuse", unix.R_OK|unix.W_OK); err != nil {
		d.fail(diagnosis.Warning, "fuse", "This machine cannot mount: /dev/fuse: "+err.Error(),
			"Run 'modprobe fuse'. A container needs --device /dev/fuse --cap-add SYS_ADMIN.")
	} else if _, err := exec.LookPath("fusermount3"); err != nil && os.Geteuid() != 0 {
		d.fail(diagnosis.Warning, "fuse", "Only root can mount: fusermount3 is not installed.", "Install the package fuse3.")
	} else {
		d.pass("fuse", "FUSE is available.")
	}
}
