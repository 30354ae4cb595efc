package procfs

import (
	"bytes"
	"log/slog"
	"os"
	"path"
	"strconv"
	"time"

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

// OwnThread returns the calling thread's number for Notifier, or 0. That is not its ID if /proc belongs to an
// outer PID namespace.
func OwnThread() uint32 {
	link, _ := os.Readlink("/proc/thread-self")
	thread, _ := strconv.ParseUint(path.Base(link), 10, 32)
	return uint32(thread)
}

// Notifier is Activity for a thread of this process that sends a notification. It counts as blocked only
// within the write: before that it may wait for the lock of the address space, or for a page of the program.
func (Threads) Notifier(thread uint32) Activity {
	dir := "/proc/self/task/" + strconv.FormatUint(uint64(thread), 10)
	call, _ := os.ReadFile(dir + "/syscall")
	stat, _ := os.ReadFile(dir + "/stat")
	return notifierIn(call, parseActivity(stat))
}

// Dying tells whether a pending signal will end the thread's process.
func (t Threads) Dying(thread uint32) Answer { return t.Status(thread).dying() }

// InPathCall tells whether a thread is in a system call that walks a path and returns no attributes.
func (t Threads) InPathCall(thread uint32) Answer {
	var buffer [256]byte
	text, _ := t.calls.blockedIn(thread, buffer[:])
	return isPathCall(text)
}

// InRestartableLookup tells whether a thread is in a call that starts again if a lookup gives ESTALE.
// It says No only for a call that creates a name.
func (t Threads) InRestartableLookup(thread uint32) Answer {
	return isRestartable(t.calls.awaitCall(thread))
}

// InClose tells whether a thread is in close(2).
func (t Threads) InClose(thread uint32) Answer {
	return isOneOf(t.calls.awaitCall(thread), unix.SYS_CLOSE)
}

// InChown tells whether a thread is in chown(2) or a call like it.
func (t Threads) InChown(thread uint32) Answer {
	return isOneOf(t.calls.awaitCall(thread), chownCalls...)
}

// InRename tells whether a thread is in rename(2) or a call like it.
func (t Threads) InRename(thread uint32) Answer {
	return isOneOfAnyABI(t.calls.awaitCall(thread), renameCalls, compatRenameCalls)
}

// OpensHandle tells whether a thread is in open_by_handle_at(2). That is Unknown for the kernel's own threads.
func (t Threads) OpensHandle(thread uint32) Answer {
	return isOneOfAnyABI(t.calls.awaitCall(thread), handleCalls, compatHandleCalls)
}

// InRead tells whether a thread that reads a file is in read(2) or a call like it, as opposed to a page
// fault. inode is the low half of the file's inode number.
func (t Threads) InRead(thread, inode uint32) Answer {
	if _, denied := t.calls.blockedIn(thread, make([]byte, 1)); denied {
		return answer(cannotFault(thread, inode), true)
	}
	return isOneOf(t.calls.awaitCall(thread), readCalls...)
}

// Reads is InRead by the system call alone, so it never takes lseek for a read. It waits longer for a caller that
// was preempted.
func (t Threads) Reads(thread uint32) Answer {
	return isOneOf(t.calls.awaitCallFor(thread, 250*time.Millisecond), readCalls...)
}

// SleepsInRead reports whether a thread is known to sleep in read(2) or a call like it, of an inode on a device.
func (t Threads) SleepsInRead(thread uint32, device string, inode uint32) bool {
	text, _ := t.calls.blockedIn(thread, make([]byte, 256))
	fd, known := descriptorOf(text)
	if known = known && isOneOf(text, readCalls...) == Yes; known {
		_, known = descriptorOn(thread, fd, device, inode)
	}
	return known
}

// CopiesNoPage tells whether a thread that sleeps for a page does so for another purpose than to copy it.
// If unannounced is set, read(2) does not count, because it asks for uncacheable attributes first.
func (t Threads) CopiesNoPage(thread uint32, unannounced bool) Answer {
	text, _ := t.calls.blockedIn(thread, make([]byte, 256))
	return copiesNoPage(text, unannounced)
}

// InLockingCall tells whether a thread is in write(2), ftruncate(2) or a call like them.
func (t Threads) InLockingCall(thread uint32) Answer {
	return isOneOf(t.calls.awaitCall(thread), lockingCalls...)
}

// InFault tells whether a thread that waits for a page does so for a mapping.
func (t Threads) InFault(thread uint32) Answer {
	return copiesNoPage(t.calls.awaitCallFor(thread, time.Second), false)
}

// InSplice tells whether a thread is in sendfile(2) or splice(2).
func (t Threads) InSplice(thread uint32) Answer {
	return isOneOf(t.calls.awaitCall(thread), unix.SYS_SENDFILE, unix.SYS_SPLICE)
}

// Descriptor returns the first argument of a read or a stat that a thread waits for, which is usually the
// file's descriptor. Those calls hold no inode lock.
func (t Threads) Descriptor(thread uint32) (fd int, known bool) {
	text, _ := t.calls.blockedIn(thread, make([]byte, 256))
	return descriptorOf(text)
}

// FlushesUnasked tells whether a flusher thread that waits for a reply is at work that no sync waits for.
// Work for one filesystem, as that of a sync, bypasses __writeback_inodes_wb (fs-writeback.c: wb_writeback).
// Only the host's root may read the stack.
func FlushesUnasked(thread uint32) Answer {
	return answer(bytes.Contains(read(thread, "stack"), []byte(" __writeback_inodes_wb+")), true)
}

// IsUmount tells whether the thread runs umount(8).
func (t Threads) IsUmount(thread uint32) Answer {
	if !t.Visible(thread) {
		return Unknown
	}
	// Each statfs asks this, and os.ReadFile would make twice the system calls.
	fd, err := unix.Open(pathOf(thread, "comm"), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return Unknown
	}
	defer unix.Close(fd)
	var name [16]byte
	n, err := unix.Read(fd, name[:])
	return answer(err == nil, string(name[:max(n, 0)]) == "umount\n")
}
