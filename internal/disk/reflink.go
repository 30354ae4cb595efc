package disk

import "errors"

// reflinker is a File whose filesystem may let files share blocks.
type reflinker interface {
	reflink(from File, n int64) error
	unshare(off, n int64) error
	dedupe(from File, off, n int64) (same bool, err error)
	sharedBytes(n int64) (int64, error)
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

// Dedupe has a range of a file use the blocks that another one has at the same offsets, if all
// their bytes are equal. The kernel compares them, so neither file's content can change. The range
// must be whole blocks, and at most MaxDedupe long. The errors are those of Reflink.
func Dedupe(to, from File, off, n int64) (same bool, err error) {
	if f, ok := to.(reflinker); ok {
		return f.dedupe(from, off, n)
	}
	return false, errors.ErrUnsupported
}

// MaxDedupe bounds how long one Dedupe locks both files.
const MaxDedupe = 1 << 20

// SharedBytes returns how many of a file's first n bytes are in blocks that others use too.
func SharedBytes(file File, n int64) (int64, error) {
	if f, ok := file.(reflinker); ok && n > 0 {
		return f.sharedBytes(n)
	}
	return 0, nil
}
