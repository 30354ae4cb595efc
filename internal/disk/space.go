package disk

import "syscall"

// SpaceOf returns the bytes that removing a file would free, or 0 if that is unknown.
func SpaceOf(fsys FS, name string) uint64 {
	info, err := fsys.Stat(name)
	if err != nil {
		return 0
	}
	if mem, ok := info.(memInfo); ok {
		return mem.space
	}
	if st, ok := info.Sys().(*syscall.Stat_t); ok && st.Nlink == 1 {
		return uint64(st.Blocks) * 512
	}
	return 0
}
