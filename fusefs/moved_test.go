package fusefs

import (
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/fusefs/internal/mountpoint"
)

func TestMountsBeneathAreSeen(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root, to mount a tmpfs")
	}
	s := serving(t, "")
	noError(t, unix.Mkdir(s.join("dir"), 0o755))
	if mountpoint.CarriesMounts(s.path) {
		t.Error("nothing is mounted there yet")
	}
	noError(t, unix.Mount("beneath", s.join("dir"), "tmpfs", 0, ""))
	defer func() { noError(t, unix.Unmount(s.join("dir"), unix.MNT_DETACH)) }()
	if !mountpoint.CarriesMounts(s.path) {
		t.Error("a tmpfs was mounted there")
	}
}
