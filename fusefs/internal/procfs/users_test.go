package procfs

import (
	"fmt"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/mounts"
)

// A mount that waited for users of other files with the same inode number could wait for another mount.
func TestOnlyDescriptorsOfTheDeviceCount(t *testing.T) {
	file, err := os.Open("/proc/version") // no filesystem is stacked on that
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	proc, _, err := mounts.At("/proc")
	memory, memoryErr := unix.MemfdCreate("test", unix.MFD_CLOEXEC)
	socket, socketErr := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil || memoryErr != nil || socketErr != nil {
		t.Fatal(err, memoryErr, socketErr)
	}
	defer unix.Close(memory)
	defer unix.Close(socket)

	self := uint32(os.Getpid())
	for name, test := range map[string]struct {
		fd       int
		device   string
		detached bool
		want     bool
	}{
		"same device":    {fd: int(file.Fd()), device: proc.Device, want: true},
		"other device":   {fd: int(file.Fd()), device: "0:0"},
		"unknown device": {fd: int(file.Fd()), want: true},
		"unlisted mount": {fd: int(file.Fd()), device: "0:0", detached: true, want: true},
		"memfd":          {fd: memory, device: proc.Device},
		"socket":         {fd: socket, device: proc.Device},
	} {
		var st unix.Stat_t
		if err := unix.Fstat(test.fd, &st); err != nil {
			t.Fatal(err)
		}
		all, err := descriptorsOf(self, uint32(st.Ino))
		id, found := all[test.fd]
		if !found {
			t.Fatalf("%s: descriptor %d is not among %v (%v)", name, test.fd, all, err)
		}
		if test.detached {
			id = fmt.Sprint("not ", id)
		}
		if got := mayReach(self, map[int]string{test.fd: id}, test.device); got != test.want {
			t.Errorf("%s: %v, want %v", name, got, test.want)
		}
	}
}
