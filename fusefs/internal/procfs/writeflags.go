package procfs

import (
	"bytes"
	"math"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// plainWrites take no flags. No call of a 32-bit program that writes data has one of these numbers.
var plainWrites = []int{
	unix.SYS_WRITE, unix.SYS_PWRITE64, unix.SYS_WRITEV, unix.SYS_PWRITEV, unix.SYS_SENDFILE, unix.SYS_SPLICE, unix.SYS_COPY_FILE_RANGE,
}

// WriteFlags returns the RWF flags of the write that a thread waits for. Those of io_uring and AIO are
// unknown. A kernel thread, such as nfsd, has none.
func (t Threads) WriteFlags(thread uint32) (flags uint64, known bool) {
	if flags, known = writeFlags(t.calls.awaitCallFor(thread, time.Second)); known || !t.Visible(thread) {
		return flags, known
	}
	return 0, readActivity(thread).flags&pfKthread != 0
}

func writeFlags(text []byte) (flags uint64, known bool) {
	number, ok := programsCall(text)
	if fields := bytes.Fields(text); ok && number == unix.SYS_PWRITEV2 && len(fields) > 6 {
		flags, err := strconv.ParseUint(string(fields[6]), 0, 64)
		return flags, err == nil
	}
	return 0, ok && slices.Contains(plainWrites, number)
}

// ContinuesWrite tells whether the write that a thread waits for began below an offset. That is known only of
// write(2) and its variants without RWF_APPEND, and not through a stacked filesystem, which may shift the data.
// Copies and kernel threads continue none, because they are not atomic anywhere.
func (t Threads) ContinuesWrite(thread uint32, device string, inode uint32, offset uint64) (a Answer, byPosition bool) {
	text := t.calls.awaitCallFor(thread, time.Second)
	fd, start, known := writeOffset(text)
	if !known {
		copies := isOneOf(text, unix.SYS_SENDFILE, unix.SYS_SPLICE, unix.SYS_COPY_FILE_RANGE) == Yes
		return answer(copies || t.Visible(thread) && readActivity(thread).flags&pfKthread != 0, false), false
	}
	d, known := descriptorOn(thread, fd, device, inode)
	if byPosition = start == atPosition; byPosition {
		start = d.position // which moves only when the call returns
	}
	return answer(known && d.writable, start < offset), byPosition
}

const atPosition = math.MaxUint64

func writeOffset(text []byte) (fd int, offset uint64, known bool) {
	flags, known := writeFlags(text)
	fields := bytes.Fields(text)
	if !known || flags&unix.RWF_APPEND != 0 || len(fields) < 5 {
		return 0, 0, false
	}
	first, err := strconv.ParseUint(string(fields[1]), 0, 31)
	switch number, _ := programsCall(text); {
	case err != nil:
	case number == unix.SYS_WRITE, number == unix.SYS_WRITEV:
		return int(first), atPosition, true
	case number == unix.SYS_PWRITE64, number == unix.SYS_PWRITEV, number == unix.SYS_PWRITEV2:
		offset, err = strconv.ParseUint(string(fields[4]), 0, 64)
		return int(first), offset, err == nil
	}
	return 0, 0, false
}

// Buffers returns how many buffers the write has that a thread waits for, or 1 if that is unknown.
func (t Threads) Buffers(thread uint32) int {
	return buffersOf(t.calls.awaitCallFor(thread, time.Second))
}

func buffersOf(text []byte) int {
	if fields := bytes.Fields(text); len(fields) > 3 && isOneOf(text, unix.SYS_WRITEV, unix.SYS_PWRITEV, unix.SYS_PWRITEV2) == Yes {
		count, _ := strconv.ParseUint(string(fields[3]), 0, 16) // at most IOV_MAX
		return max(1, int(count))
	}
	return 1
}

// InFtruncate tells whether a thread that truncates an open file is in ftruncate(2), as opposed to a write.
// A worker of io_uring may be in either.
func (t Threads) InFtruncate(thread uint32) Answer {
	return isFtruncate(t.calls.awaitCallFor(thread, time.Second))
}

// No call of a 32-bit program that truncates has the number of a write.
func isFtruncate(text []byte) Answer {
	number, ok := programsCall(text)
	writes := slices.Contains(plainWrites, number) || number == unix.SYS_PWRITEV2 ||
		number == unix.SYS_IO_SUBMIT || number == unix.SYS_IO_URING_ENTER // which leaves truncations to workers
	return answer(ok && (writes || number == unix.SYS_FTRUNCATE), !writes)
}
