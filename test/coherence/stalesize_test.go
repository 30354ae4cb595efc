package coherence

import (
	"fmt"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
)

func init() {
	cluster.Register("write past a stale size", writePastStaleSize)
	cluster.Register("read past a stale size", readPastStaleSize)
}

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

// A READ that finds another mount's truncation gives the kernel the true size. Its count alone would lower
// the size only to its own offset, and not at all beside a buffered write. G3
func TestReadPastAStaleSize(t *testing.T) {
	c, a, b := two(t)
	c.Job("read past a stale size", a.Path+"/file", b.Path+"/file").Must()
}

func readPastStaleSize(paths []string) error {
	orPanic(os.WriteFile(paths[0], make([]byte, 3*pageSize), 0o644))
	fd, err := unix.Open(paths[0], unix.O_RDWR, 0)
	orPanic(err)
	memory := mapShared(fd, 3*pageSize, unix.PROT_READ)
	orPanic(unix.Madvise(memory, unix.MADV_RANDOM)) // one READ, without a GETATTR
	orPanic(os.Truncate(paths[1], 100))
	if err := unix.Madvise(memory[2*pageSize:], unix.MADV_POPULATE_READ); err != unix.EFAULT {
		return fmt.Errorf("a fault beyond the end gives %v", err)
	}
	var st unix.Statx_t
	orPanic(unix.Statx(fd, "", unix.AT_EMPTY_PATH|unix.AT_STATX_DONT_SYNC, unix.STATX_SIZE, &st))
	if st.Size != 100 {
		return fmt.Errorf("the kernel's size is %d, want 100", st.Size)
	}
	return nil
}
