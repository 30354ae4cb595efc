package testsize

import (
	"errors"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"sync"
	"testing"
)

// RequireMount skips a test if this user cannot mount a FUSE filesystem.
func RequireMount(t testing.TB) {
	t.Helper()
	if err := whyNoMounts(); err != nil {
		t.Skipf("needs FUSE, but %v", err)
	}
}

var whyNoMounts = sync.OnceValue(func() error {
	device, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
	if err != nil {
		return errors.New("this user cannot open /dev/fuse")
	}
	device.Close()
	if status, _ := os.ReadFile("/proc/self/status"); lacksSysAdmin(status) {
		return errors.New("this container lacks CAP_SYS_ADMIN")
	}
	if _, err := exec.LookPath("fusermount3"); err != nil && os.Geteuid() != 0 {
		return errors.New("fusermount3 is not installed")
	}
	return nil
})

// lacksSysAdmin reports whether the bounding set in a process's status lacks CAP_SYS_ADMIN, which
// not even the setuid fusermount3 can then gain.
func lacksSysAdmin(status []byte) bool {
	const capSysAdmin = 21
	match := regexp.MustCompile(`(?m)^CapBnd:\s*([0-9a-f]+)$`).FindSubmatch(status)
	if match == nil {
		return false
	}
	set, err := strconv.ParseUint(string(match[1]), 16, 64)
	return err == nil && set>>capSysAdmin&1 == 0
}
