package procfs

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// Using returns the threads that may be in a call on a file without waiting for the mount: those that
// are runnable or blocked, in a process that has the file open. inode is the low half of its number,
// which an overlay keeps.
func (t Threads) Using(inode uint32) (threads []uint32) {
	if !t.visible {
		return nil
	}
	for _, process := range numbered("/proc") {
		if process == uint32(os.Getpid()) {
			continue
		}
		var busy, runnable []uint32
		dir := "/proc/" + strconv.Itoa(int(process)) + "/task/"
		for _, thread := range numbered(dir) {
			text, _ := os.ReadFile(dir + strconv.Itoa(int(thread)) + "/stat")
			if a := parseActivity(text); a.Blocked() == Yes {
				busy = append(busy, thread)
			} else if a.Idle() == No {
				busy, runnable = append(busy, thread), append(runnable, thread)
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

// numbered returns the entries of a directory that are numbers.
func numbered(dir string) (numbers []uint32) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if n, err := strconv.ParseUint(e.Name(), 10, 32); err == nil {
			numbers = append(numbers, uint32(n))
		}
	}
	return numbers
}

// hasOpen tells whether a thread has a descriptor of an inode. It never touches the file.
func hasOpen(threadDir string, inode uint32) Answer {
	entries, err := os.ReadDir(filepath.Join(threadDir, "fdinfo"))
	for _, e := range entries {
		text, _ := os.ReadFile(filepath.Join(threadDir, "fdinfo", e.Name()))
		_, rest, _ := strings.Cut(string(text), "\nino:\t")
		field, _, _ := strings.Cut(rest, "\n")
		if number, err := strconv.ParseUint(field, 10, 64); err == nil && uint32(number) == inode {
			return Yes
		}
	}
	return answer(err == nil, false)
}
