package bench

import (
	"os"

	"golang.org/x/sys/unix"
)

// evict drops a file's pages from the kernel's cache.
func evict(f *os.File) error {
	if err := f.Sync(); err != nil { // dirty pages cannot be dropped
		return err
	}
	return os.NewSyscallError("fadvise", unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED))
}
