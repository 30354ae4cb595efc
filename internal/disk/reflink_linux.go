package disk

import (
	"errors"

	"golang.org/x/sys/unix"
)

func (f osFile) reflink(from File, n int64) error {
	source, ok := from.(osFile)
	if !ok {
		return errors.ErrUnsupported
	}
	err := source.control("reflink", func(src int) error {
		return f.control("FICLONERANGE", func(dst int) error {
			return unix.IoctlFileCloneRange(dst, &unix.FileCloneRange{Src_fd: int64(src), Src_length: uint64(n)})
		})
	})
	if errors.Is(err, unix.ENOTTY) || errors.Is(err, unix.EXDEV) || errors.Is(err, unix.EINVAL) {
		return errors.ErrUnsupported // which EOPNOTSUPP is already
	}
	return err
}

func (f osFile) unshare(off, n int64) error {
	const mode = unix.FALLOC_FL_UNSHARE_RANGE | unix.FALLOC_FL_KEEP_SIZE
	err := f.control("unshare", func(fd int) error { return unix.Fallocate(fd, mode, off, n) })
	if errors.Is(err, errors.ErrUnsupported) {
		return nil
	}
	return err
}
