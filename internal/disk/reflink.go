package disk

import "errors"

// reflinker is a File whose filesystem may let files share blocks.
type reflinker interface {
	reflink(from File, n int64) error
	unshare(off, n int64) error
}

// Reflink makes the first n bytes of a file those of another one, without copying them. Both must be
// at least that long, and n a multiple of the filesystem's block size. The result is durable after a
// Sync. It is errors.ErrUnsupported unless both are on one filesystem with reflinks, such as XFS.
func Reflink(to, from File, n int64) error {
	if f, ok := to.(reflinker); ok {
		return f.reflink(from, n)
	}
	return errors.ErrUnsupported
}

// Unshare gives a file its own copy of the reflinked blocks in a range, so that overwriting them
// needs no space. It does nothing where the filesystem cannot.
func Unshare(file File, off, n int64) error {
	if f, ok := file.(reflinker); ok && n > 0 {
		return f.unshare(off, n)
	}
	return nil
}
