package procfs

import (
	"fmt"
	"os"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"
)

// Using returns the threads that may be in a call on a file without waiting for the mount: those that
// are runnable or blocked, in a process that has the file open. inode is the low half of its number,
// which an overlay keeps. If some threads are given and all still exist, only their processes count.
func (t Threads) Using(inode uint32, among ...uint32) (threads []uint32) {
	if !t.visible {
		return nil
	}
	var processes []int // a thread's directory lists its siblings too
	for _, thread := range among {
		processes = append(processes, int(thread))
	}
	if len(among) == 0 || slices.ContainsFunc(processes, func(id int) bool { return id == 0 || unix.Kill(id, 0) == unix.ESRCH }) {
		processes = numbersIn("/proc")
	}
	slices.Sort(processes)
	for _, process := range slices.Compact(processes) {
		if process == os.Getpid() {
			continue
		}
		var busy, runnable []uint32
		dir := "/proc/" + strconv.Itoa(process) + "/task/"
		for _, thread := range numbersIn(dir) {
			text, _ := os.ReadFile(dir + strconv.Itoa(thread) + "/stat")
			if a := parseActivity(text); a.Blocked() == Yes {
				busy = append(busy, uint32(thread))
			} else if a.Idle() == No {
				busy, runnable = append(busy, uint32(thread)), append(runnable, uint32(thread))
			}
		}
		if len(busy) == 0 {
			continue
		}
		switch _, open := descriptorsOf(int(busy[0]), inode); open {
		case Yes:
			threads = append(threads, busy...)
		case Unknown: // another user's thread may be blocked for good
			threads = append(threads, runnable...)
		}
	}
	return threads
}

// descriptorsOf lists a thread's descriptors of inodes with this low half of their number. It never touches
// a file.
func descriptorsOf(thread int, inode uint32) (fds []int, open Answer) {
	dir := fdinfoOf(uint32(thread))
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		text, _ := os.ReadFile(dir + e.Name())
		if d := parseDescriptor(text, ""); d.number != 0 && uint32(d.number) == inode {
			fd, _ := strconv.Atoi(e.Name())
			fds = append(fds, fd)
		}
	}
	return fds, answer(err == nil, len(fds) > 0)
}

// OpenFile is a thread's descriptor, with attributes from the kernel's cache.
type OpenFile struct {
	Descriptor   int
	Number, Size uint64
}

// OpenFile finds a thread's descriptor of an inode on a device, such as "0:57". It causes no request.
func (t Threads) OpenFile(thread uint32, device string, inode uint32) (f OpenFile, found bool) {
	if !t.Visible(thread) {
		return f, false
	}
	fds, _ := descriptorsOf(int(thread), inode)
	for _, fd := range fds {
		var st unix.Statx_t
		err := unix.Statx(unix.AT_FDCWD, fmt.Sprintf("/proc/%d/fd/%d", thread, fd), unix.AT_STATX_DONT_SYNC, unix.STATX_INO|unix.STATX_SIZE, &st)
		if err == nil && uint32(st.Ino) == inode && fmt.Sprintf("%d:%d", st.Dev_major, st.Dev_minor) == device {
			return OpenFile{fd, st.Ino, st.Size}, true
		}
	}
	return f, false
}
