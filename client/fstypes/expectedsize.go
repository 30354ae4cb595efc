package fstypes

import "errors"

// ExpectedSize is a key for the context of a write. If its value is a *Sizes, the write fails with
// ErrResized unless the file has one of those under the write's lease. With a range lease, other clients'
// uncommitted writes to other bytes do not count.
type ExpectedSize struct{}

// Sizes is a range of file sizes that includes both ends.
type Sizes struct{ Least, Most int64 }

// ErrResized means that nothing was written; see ExpectedSize.
var ErrResized = errors.New("the file does not have the expected size")
