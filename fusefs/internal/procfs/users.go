package procfs

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// Using returns the threads that may be in a call on a file without waiting for the mount: those that
// are runnable or blocked, in a process that has the file open. inode is the low half of its number on the
// device. If some threads are given and all still exist, only their processes count.
func (t Threads) Using(device string, inode uint32, among ...uint32) (threads []uint32) {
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
		if mountOf, err := descriptorsOf(busy[0], inode); err != nil { // another user's thread may be blocked for good
			threads = append(threads, runnable...)
		} else if mayReach(busy[0], mountOf, device) {
			threads = append(threads, busy...)
		}
	}
	return threads
}

// stackedTypes are filesystems that show another's files, and keep the low half of their inode numbers.
var stackedTypes = []string{"overlay", "aufs", "ecryptfs"}

// mayReach reports whether one of a thread's descriptors may be of a file on a device, which is empty if unknown.
// Small inode numbers are common, and a wait for a thread that sleeps in another mount could be circular.
func mayReach(thread uint32, mountOf map[int]string, device string) bool {
	if len(mountOf) == 0 {
		return false
	}
	table, _ := mountsByID(thread)
	for fd, id := range mountOf {
		m, listed := table[id]
		if listed && (m.Device == device || device == "" || slices.Contains(stackedTypes, m.Type)) {
			return true
		}
		if !listed { // it is detached, outside the thread's root, or the kernel's own
			target, _ := os.Readlink(pathOf(thread, "fd/"+strconv.Itoa(fd)))
			if strings.HasPrefix(target, "/") && !strings.HasPrefix(target, "/memfd:") {
				return true
			}
		}
	}
	return false
}

// descriptorsOf returns a thread's descriptors of inodes with this low half of their number, and the IDs of their
// mounts. It never touches a file.
func descriptorsOf(thread, inode uint32) (mountOf map[int]string, err error) {
	dir, mountOf := fdinfoOf(thread), map[int]string{}
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		text, _ := os.ReadFile(dir + e.Name())
		if d := parseDescriptor(text, ""); d.number != 0 && uint32(d.number) == inode {
			fd, _ := strconv.Atoi(e.Name())
			mountOf[fd] = d.mount
		}
	}
	return mountOf, err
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
	mountOf, _ := descriptorsOf(thread, inode)
	for fd := range mountOf {
		var st unix.Statx_t
		err := unix.Statx(unix.AT_FDCWD, fmt.Sprintf("/proc/%d/fd/%d", thread, fd), unix.AT_STATX_DONT_SYNC, unix.STATX_INO|unix.STATX_SIZE, &st)
		if err == nil && uint32(st.Ino) == inode && fmt.Sprintf("%d:%d", st.Dev_major, st.Dev_minor) == device {
			return OpenFile{fd, st.Ino, st.Size}, true
		}
	}
	return f, false
}
