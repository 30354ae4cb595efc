package procfs

import (
	"os"
	"path/filepath"
	"strconv"
)

// Using returns the threads that may be in a call on a file without waiting for the mount: those that
// are runnable or blocked, in a process that has the file open. inode is the low half of its number,
// which an overlay keeps.
func (t Threads) Using(inode uint32) (threads []uint32) {
	if !t.visible {
		return nil
	}
	for _, process := range numbersIn("/proc") {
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
		switch hasOpen(dir+strconv.Itoa(int(busy[0])), inode) {
		case Yes:
			threads = append(threads, busy...)
		case Unknown: // another user's thread may be blocked for good
			threads = append(threads, runnable...)
		}
	}
	return threads
}

// hasOpen tells whether a thread has a descriptor of an inode. It never touches the file.
func hasOpen(threadDir string, inode uint32) Answer {
	entries, err := os.ReadDir(filepath.Join(threadDir, "fdinfo"))
	for _, e := range entries {
		text, _ := os.ReadFile(filepath.Join(threadDir, "fdinfo", e.Name()))
		if d := parseDescriptor(text, ""); d.number != 0 && uint32(d.number) == inode {
			return Yes
		}
	}
	return answer(err == nil, false)
}
