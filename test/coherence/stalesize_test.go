package coherence

import (
	"fmt"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
)

func init() { cluster.Register("write past a stale size", writePastStaleSize) }

// A write beyond the size that the kernel knows leaves alone what another mount has put between. G3
func TestWritePastAStaleSize(t *testing.T) {
	c, a, b := two(t)
	c.Job("write past a stale size", a.Path+"/file", b.Path+"/file").Must()
}

func writePastStaleSize(paths []string) error {
	orPanic(os.WriteFile(paths[1], []byte("one "), 0o644))
	fd, err := unix.Open(paths[0], unix.O_RDWR, 0)
	orPanic(err)
	memory := mapShared(fd, pageSize, unix.PROT_READ|unix.PROT_WRITE)
	orPanic(os.WriteFile(paths[1], []byte("one two "), 0o644))
	memory[0] = 'O'
	_, err = unix.Pwrite(fd, []byte("three"), 8)
	orPanic(err)
	orPanic(unix.Msync(memory, unix.MS_SYNC))
	for _, path := range paths {
		if data, err := os.ReadFile(path); string(data) != "One two three" {
			return fmt.Errorf("%s has %q (%v)", path, data, err)
		}
	}
	return nil
}
