package mounting

import (
	"fmt"
	"regexp"
	"runtime"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
)

// A warning taints the kernel, and may stop the host. umount(2) gives the mount no notice.
func TestUnmountLogsNoKernelWarning(t *testing.T) {
	cluster.NeedsRoot(t, "to read the kernel's log")
	s := newSyncScene(t)
	log, err := unix.Open("/dev/kmsg", unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	s.must(err)
	defer unix.Close(log)
	_, err = unix.Seek(log, 0, unix.SEEK_END)
	s.must(err)

	s.restart()
	s.Shell(s.a.Path, "echo unsynced >file")
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	// Other tests kill their mounts.
	ours := regexp.MustCompile(fmt.Sprintf(`PID: (%d|%d) Comm: .*Tainted`, unix.Gettid(), s.a.Worker()))
	s.must(unix.Unmount(s.a.Path, 0))
	s.a.Wait(time.Minute)
	for record := make([]byte, 8192); ; {
		n, err := unix.Read(log, record)
		if err == unix.EAGAIN {
			return
		}
		if err != unix.EPIPE { // records were overwritten
			s.must(err)
		}
		if ours.Match(record[:max(n, 0)]) {
			t.Fatalf("the kernel has logged %s", record[:n])
		}
	}
}
