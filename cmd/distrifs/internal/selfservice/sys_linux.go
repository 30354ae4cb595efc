package selfservice

import (
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/relay"
	"github.com/distrifs/distrifs/internal/undelete"
)

func (d directory) Exchange(frame []byte) error {
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, d.Fd(), relay.Ioctl, uintptr(unsafe.Pointer(&frame[0]))); errno != 0 {
		return errno
	}
	return nil
}

func describe(name string) (undelete.File, error) {
	var st unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, name, unix.AT_SYMLINK_NOFOLLOW, unix.STATX_BASIC_STATS|unix.STATX_BTIME, &st); err != nil {
		return undelete.File{}, err
	}
	if st.Mask&unix.STATX_BTIME == 0 { // before Linux 6.6; a late birth only makes a restore ask first
		st.Btime = st.Ctime
	}
	nanos := func(t unix.StatxTimestamp) int64 { return time.Unix(t.Sec, int64(t.Nsec)).UnixNano() }
	return undelete.File{Dir: st.Mode&unix.S_IFMT == unix.S_IFDIR, Born: nanos(st.Btime), Modified: nanos(st.Mtime), Changed: nanos(st.Ctime)}, nil
}
