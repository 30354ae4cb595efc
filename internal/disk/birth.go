//go:build linux

package disk

import "golang.org/x/sys/unix"

// Birth returns a number that a file in a pinned directory keeps for life and that a copy of the
// file does not share: its creation time, or its inode number where no such time is recorded. It
// is 0 on a simulated FS.
func Birth(fsys FS, name string) (uint64, error) {
	p, ok := fsys.(*pinnedFS)
	if !ok {
		return 0, nil
	}
	var birth uint64
	err := p.at("stat", name, func(dir int, relative string) error {
		var x unix.Statx_t
		err := unix.Statx(dir, relative, 0, unix.STATX_BTIME, &x)
		if err != nil && err != unix.ENOSYS && err != unix.EPERM { // seccomp filters answer both
			return err
		}
		if x.Mask&unix.STATX_BTIME != 0 {
			birth = uint64(x.Btime.Sec)*1e9 + uint64(x.Btime.Nsec)
			return nil
		}
		var st unix.Stat_t
		err = unix.Fstatat(dir, relative, &st, 0)
		birth = st.Ino
		return err
	})
	return birth, err
}
