package fstypes

import "errors"

// ExpectedSize is a key for the context of a write. If its value is an *int64, the write fails with
// ErrResized unless the file has that size under the write's lease. With a range lease, other clients'
// uncommitted writes to other bytes do not count.
type ExpectedSize struct{}

// ErrResized means that nothing was written; see ExpectedSize.
var ErrResized = errors.New("the file does not have the expected size")
