package procfs

import (
	"fmt"
	"testing"

	"golang.org/x/sys/unix"
)

func TestWriteFlagsAreKnownOnlyForCallsThatShowThem(t *testing.T) {
	const rest = " 0x3 0x1000 0x1 0x0 0x0 0x10 0x7ffd0 "
	for _, c := range []struct {
		text  string
		flags uint64
		known bool
	}{
		{fmt.Sprint(unix.SYS_PWRITEV2, rest, "0x4012ab\n"), unix.RWF_APPEND, true},
		{fmt.Sprint(unix.SYS_PWRITE64, rest, "0x4012ab\n"), 0, true},
		{fmt.Sprint(unix.SYS_IO_SUBMIT, rest, "0x4012ab\n"), 0, false},
		{fmt.Sprint(unix.SYS_PWRITEV2, rest, "0x0\n"), 0, false}, // a worker of io_uring
		{"running\n", 0, false},
		{"", 0, false},
	} {
		if flags, known := writeFlags([]byte(c.text)); flags != c.flags || known != c.known {
			t.Errorf("%q: %#x, %v", c.text, flags, known)
		}
	}
}

func TestWriteOffsetIsKnownOnlyForPlainWrites(t *testing.T) {
	for _, c := range []struct {
		call        int
		fourth, rwf string
		offset      uint64
		known       bool
	}{
		{unix.SYS_WRITE, "0x50", "0x10", atPosition, true},
		{unix.SYS_PWRITE64, "0x50", "0x10", 0x50, true},
		{unix.SYS_PWRITEV2, "0xffffffffffffffff", "0x0", atPosition, true},
		{unix.SYS_PWRITEV2, "0x50", "0x10", 0, false}, // RWF_APPEND
		{unix.SYS_SENDFILE, "0x50", "0x0", 0, false},
		{unix.SYS_IO_SUBMIT, "0x50", "0x0", 0, false},
	} {
		text := fmt.Sprintf("%d 0x3 0x1000 0x1 %s 0x0 %s 0x7ffd0 0x4012ab\n", c.call, c.fourth, c.rwf)
		if fd, offset, known := writeOffset([]byte(text)); offset != c.offset || known != c.known || known && fd != 3 {
			t.Errorf("%q: %d, %#x, %v", text, fd, offset, known)
		}
	}
}

func TestFtruncateIsToldFromAWrite(t *testing.T) {
	const rest = " 0x3 0x1000 0x1 0x0 0x0 0x10 0x7ffd0 "
	for text, want := range map[string]Answer{
		fmt.Sprint(unix.SYS_FTRUNCATE, rest, "0x4012ab\n"): Yes,
		fmt.Sprint(unix.SYS_IO_SUBMIT, rest, "0x4012ab\n"): No,
		fmt.Sprint(unix.SYS_PWRITE64, rest, "0x4012ab\n"):  No,
		fmt.Sprint(unix.SYS_IO_URING_ENTER, rest, "0x0\n"): Unknown, // a worker
		"": Unknown,
	} {
		if got := isFtruncate([]byte(text)); got != want {
			t.Errorf("%q: %v", text, got)
		}
	}
}
