package disk

import (
	"errors"
	"syscall"
	"testing"
)

func TestOneRefusedCloneDoesNotMeanUnsupported(t *testing.T) {
	for errno, want := range map[syscall.Errno]bool{syscall.EINVAL: false, syscall.EAGAIN: false, syscall.EOPNOTSUPP: true, syscall.ENOTTY: true} {
		if got := errors.Is(asUnsupported(errno), errors.ErrUnsupported); got != want {
			t.Errorf("%v counts as unsupported: %v", errno, got)
		}
	}
}
