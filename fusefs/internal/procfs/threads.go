package procfs

import (
	"log/slog"
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// Threads inspects calling threads.
type Threads struct {
	visible bool
	calls   *callReader
}

// NewThreads checks once whether /proc shows all threads under the IDs that requests carry.
func NewThreads(log *slog.Logger) Threads {
	return Threads{visible: showsAllThreads(), calls: &callReader{log: log}}
}

func showsAllThreads() bool {
	_, err := os.ReadFile("/proc/1/stat") // fails under hidepid
	return err == nil && checkProc() == nil
}

// Hidden returns Threads for a process whose /proc has other numbers than the kernel's requests.
func Hidden(log *slog.Logger) Threads {
	procForeign.Store(true)
	return NewThreads(log)
}

// Visible reports whether Activity works for a thread.
func (t Threads) Visible(thread uint32) bool { return t.visible && thread != 0 }

// Activity returns a thread's scheduler state.
func (Threads) Activity(thread uint32) Activity { return readActivity(thread) }

// Status returns a thread's credentials.
func (Threads) Status(thread uint32) (Status, error) { return readStatus(thread) }

// Dying reports whether a pending signal is known to end the thread's process.
func (Threads) Dying(thread uint32) bool { return dying(thread) }

// InPathCall reports whether a thread is known to be in a system call that walks a path and returns
// no attributes.
func (t Threads) InPathCall(thread uint32) bool { return t.calls.inPathCall(thread) }

// InClose reports whether a thread is known to be in close(2).
func (t Threads) InClose(thread uint32) bool { return t.calls.inOneOf(thread, unix.SYS_CLOSE) }

// InChown reports whether a thread is known to be in chown(2) or a call like it.
func (t Threads) InChown(thread uint32) bool { return t.calls.inOneOf(thread, chownCalls...) }

// InRename reports whether a thread is known to be in rename(2) or a call like it.
func (t Threads) InRename(thread uint32) bool { return t.calls.inOneOf(thread, renameCalls...) }

// OutsideRename reports whether a thread is known to be in a system call that renames nothing.
func (t Threads) OutsideRename(thread uint32) bool { return cannotRename(t.calls.awaitCall(thread)) }

// InRead reports whether a thread that reads a file is known to be in read(2) or a call like it, and
// not in a page fault. inode is the low half of the file's inode number.
func (t Threads) InRead(thread, inode uint32) bool {
	if _, denied := t.calls.blockedIn(thread, make([]byte, 1)); denied {
		return cannotFault(thread, inode)
	}
	return t.calls.inOneOf(thread, readCalls...)
}

// IsUmount reports whether the thread runs umount(8).
func (t Threads) IsUmount(thread uint32) bool {
	if !t.Visible(thread) {
		return false
	}
	// Each statfs asks this, and os.ReadFile would make twice the system calls.
	fd, err := unix.Open("/proc/"+strconv.FormatUint(uint64(thread), 10)+"/comm", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	var name [16]byte
	n, err := unix.Read(fd, name[:])
	return err == nil && string(name[:n]) == "umount\n"
}
