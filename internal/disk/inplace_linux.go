package disk

import "golang.org/x/sys/unix"

// noCopyOnWrite is FS_NOCOW_FL, which chattr +C sets.
const noCopyOnWrite = 0x00800000

func (f osFile) KeepInPlace() {
	_ = f.control("set flags", func(fd int) error { // most filesystems refuse, and have no need
		flags, err := unix.IoctlGetUint32(fd, unix.FS_IOC_GETFLAGS)
		if err != nil {
			return err
		}
		return unix.IoctlSetPointerInt(fd, unix.FS_IOC_SETFLAGS, int(flags|noCopyOnWrite))
	})
}
