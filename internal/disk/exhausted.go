package disk

import (
	"errors"
	"syscall"
)

// IsExhausted reports whether a call failed for lack of descriptors or memory. That says nothing
// about the disk or the file, and the call may succeed later.
func IsExhausted(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) || errors.Is(err, syscall.ENOMEM)
}
