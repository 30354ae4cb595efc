package pagecache

import (
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

// Drop empties the kernel's page, dentry and inode caches. It needs root.
func Drop() error {
	control, err := lock(unix.LOCK_EX)
	if err != nil {
		return err
	}
	defer control.Close()
	_, err = control.WriteString("3")
	return err
}

// Keep makes Drop wait until release is called.
func Keep(t testing.TB) (release func()) {
	t.Helper()
	control, err := lock(unix.LOCK_SH)
	if err != nil { // then Drop fails too
		t.Logf("the page cache is not locked: %v", err)
		return func() {}
	}
	return func() { control.Close() }
}

func lock(how int) (*os.File, error) {
	control, err := os.OpenFile("/proc/sys/vm/drop_caches", os.O_WRONLY, 0)
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(int(control.Fd()), how); err != nil {
		control.Close()
		return nil, err
	}
	return control, nil
}
