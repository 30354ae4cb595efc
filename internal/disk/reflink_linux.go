package disk

import (
	"errors"
	"unsafe"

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
	return asUnsupported(err)
}

// asUnsupported gives one error for all ways in which two files can never share blocks. EINVAL is not
// among them: ZFS returns it for data that it has not written out yet.
func asUnsupported(err error) error {
	if errors.Is(err, unix.ENOTTY) || errors.Is(err, unix.EXDEV) {
		return errors.ErrUnsupported // which EOPNOTSUPP is already
	}
	return err
}

// unshare leaves out what it can and goes in steps, because XFS wants as much free space as the
// range is long, even if it shares nothing.
func (f osFile) unshare(off, n int64) error {
	if shared, err := f.sharedBytes(off + n); err == nil && shared == 0 {
		return nil
	}
	const mode, step = unix.FALLOC_FL_UNSHARE_RANGE | unix.FALLOC_FL_KEEP_SIZE, 1 << 20
	for end := off + n; off < end; off += step {
		err := f.control("unshare", func(fd int) error { return unix.Fallocate(fd, mode, off, min(step, end-off)) })
		if errors.Is(err, errors.ErrUnsupported) {
			return nil
		} else if err != nil {
			return err
		}
	}
	return nil
}

func (f osFile) dedupe(from File, off, n int64) (same bool, err error) {
	source, ok := from.(osFile)
	if !ok {
		return false, errors.ErrUnsupported
	}
	err = source.control("dedupe", func(src int) error {
		return f.control("FIDEDUPERANGE", func(dst int) error {
			arg := unix.FileDedupeRange{
				Src_offset: uint64(off), Src_length: uint64(n),
				Info: []unix.FileDedupeRangeInfo{{Dest_fd: int64(dst), Dest_offset: uint64(off)}},
			}
			if err := unix.IoctlFileDedupeRange(src, &arg); err != nil {
				return err
			}
			if status := arg.Info[0].Status; status < 0 {
				return unix.Errno(-status)
			}
			same = arg.Info[0].Status == unix.FILE_DEDUPE_RANGE_SAME
			return nil
		})
	})
	return same, asUnsupported(err)
}

// fiemap is the argument of the ioctl FS_IOC_FIEMAP, with room for some extents.
type fiemap struct {
	start, length           uint64
	flags, mapped, count, _ uint32
	extents                 [64]struct {
		logical, physical, length uint64
		_                         [2]uint64
		flags                     uint32
		_                         [3]uint32
	}
}

const (
	fiemapRequest = 0xc020660b
	extentShared  = 0x2000
)

func (f osFile) sharedBytes(n int64) (shared int64, err error) {
	err = f.control("FIEMAP", func(fd int) error {
		shared = 0
		for off, end := uint64(0), uint64(n); off < end; {
			m := fiemap{start: off, length: end - off}
			m.count = uint32(len(m.extents))
			if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), fiemapRequest, uintptr(unsafe.Pointer(&m))); errno != 0 {
				return errno
			}
			if m.mapped == 0 {
				break
			}
			for _, e := range m.extents[:m.mapped] {
				from := max(off, e.logical)
				if off = min(end, e.logical+e.length); e.flags&extentShared != 0 {
					shared += int64(off - from)
				}
			}
		}
		return nil
	})
	return shared, err
}

// traits asks for a reflink of the nothing that follows the end of the file, which a filesystem
// without reflinks refuses like any other.
func (f osFile) traits() (t Traits) {
	size, err := f.Size()
	t.Reflinks = err == nil && f.control("FICLONERANGE", func(fd int) error {
		return unix.IoctlFileCloneRange(fd, &unix.FileCloneRange{Src_fd: int64(fd), Src_offset: uint64(size)})
	}) == nil
	var st unix.Statfs_t
	err = f.control("fstatfs", func(fd int) error { return unix.Fstatfs(fd, &st) })
	t.BlockSize = int64(st.Bsize)
	t.Compresses = err == nil && uint32(st.Type) == unix.BTRFS_SUPER_MAGIC
	const zfsMagic = 0x2fc12fc1
	switch uint32(st.Type) {
	case unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.BTRFS_SUPER_MAGIC, zfsMagic, unix.TMPFS_MAGIC:
	default:
		t.WeakSyncfs = true
	}
	return t
}
