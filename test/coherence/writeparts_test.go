package coherence

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
)

func init() {
	cluster.Register("truncate during a write", truncateDuringWrite)
	cluster.Register("replace a writer's descriptor", replaceWritersDescriptor)
	cluster.Register("write after truncating", writeAfterTruncating)
}

const slowWrites = "write-limit=8MiB/s" // which leaves time between the parts

// As on ext4, a truncation that follows the first bytes of a write follows all of them. If the mount cannot see
// where the call began, that ends early. G3
func TestTruncationDoesNotTearALargeWrite(t *testing.T) {
	eachMounter(t, func(c *cluster.Cluster, mount mounter) {
		here, there := mount(c, "-o", slowWrites), c.Mount()
		c.Job("truncate during a write", here.Path, there.Path, fmt.Sprint(slices.Contains(here.Args, "--pid"))).Must()
	})
}

func byWrite(fd int, p []byte, off int64, _ int) (int, error) {
	if _, err := unix.Seek(fd, off, unix.SEEK_SET); err != nil {
		return 0, err
	}
	return unix.Write(fd, p)
}

func truncateDuringWrite(mounts []string) error {
	c, calls := &check{}, writeCalls()
	calls["write"], calls["cached"] = byWrite, byPwritev2
	for how, call := range calls {
		access, mayEndEarly := unix.O_WRONLY, mounts[2] == "true" || how == "AIO" || how == "io_uring"
		if how == "cached" {
			access = unix.O_RDWR
		}
		for _, size := range []int{pageSize, largeWrite} {
			name := fmt.Sprintf("%s-%d", how, size)
			orPanic(os.WriteFile(mounts[1]+"/"+name, bytes.Repeat([]byte{1}, size), 0o644))
			writer, other := mustOpen(mounts[0], name, access), mustOpen(mounts[1], name, unix.O_RDWR)
			n, refusals := c.cutsWrite(mounts[:2], name, call, writer, other)
			c.that(n == largeWrite && refusals == 0 || mayEndEarly, "%s wrote %d bytes, and the next call was refused %d times", name, n, refusals)
			orPanic(errors.Join(unix.Close(writer), unix.Close(other)))
		}
	}
	return c.err()
}

const largeWrite = 4 << 20

// cutsWrite truncates a file once it has the first byte of a write, and returns that write's count and how often the
// next call was refused.
func (c *check) cutsWrite(mounts []string, name string, call writeCall, writer, other int) (n, refusals int) {
	const cutTo = 100
	data, result := bytes.Repeat([]byte{2}, largeWrite), make(chan error)
	go func() {
		var err error
		n, err = call(writer, data, 0, 0)
		result <- err
	}()
	for first := []byte{0}; first[0] != data[0]; time.Sleep(time.Millisecond) {
		_, err := unix.Pread(other, first, 0)
		orPanic(err)
	}
	orPanic(unix.Ftruncate(other, cutTo))
	if err := <-result; err == unix.EINTR { // an asynchronous call fails as a whole, and may have left any of its parts
		retrying(call, writer, data, 0, 0)
		c.holds(mounts[1], name, data)
		return 0, 0
	} else if err != nil {
		panic(err)
	}
	for _, mount := range mounts {
		c.holds(mount, name, data[:cutTo])
	}

	// A new call leaves a hole, also where the last one has ended.
	refusals = retrying(call, writer, data[:pageSize], int64(n), 0)
	for _, mount := range mounts {
		c.holds(mount, name, slices.Concat(data[:cutTo], make([]byte, n-cutTo), data[:pageSize]))
	}
	return n, refusals
}

// A write that follows a truncation is not taken for the rest of an earlier one when /proc shows another position. G3
func TestReplacingADescriptorLosesNoWrite(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, oneReplica)
	c.Job("replace a writer's descriptor", c.Mount("-o", slowWrites).Path, c.Mount().Path).Must()
}

func replaceWritersDescriptor(mounts []string) error {
	data := bytes.Repeat([]byte{2}, 1<<20)
	writer, fresh := mustOpen(mounts[0], "log", unix.O_WRONLY|unix.O_CREAT), mustOpen(mounts[0], "log", unix.O_WRONLY)
	retrying(byWrite, writer, data, 0, 0)
	orPanic(os.Truncate(mounts[1]+"/log", 0))

	thread, result := make(chan int), make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		thread <- unix.Gettid()
		_, err := unix.Write(writer, data)
		result <- err
	}()
	for path := fmt.Sprintf("/proc/self/task/%d/syscall", <-thread); len(result) == 0; {
		if call, _ := os.ReadFile(path); bytes.HasPrefix(call, fmt.Appendf(nil, "%d %#x ", unix.SYS_WRITE, writer)) {
			break
		}
	}
	orPanic(unix.Dup3(fresh, writer, 0))
	c, want := &check{}, append(make([]byte, len(data)), data...)
	if err := <-result; err == unix.EINTR {
		want = nil
	} else {
		orPanic(err)
	}
	got, err := os.ReadFile(mounts[1] + "/log")
	c.that(len(got) > len(data) == (want != nil) && bytes.HasPrefix(want, got), "the log has %d bytes, want %d (%v)", len(got), len(want), err)
	return c.err()
}

// A write that follows a truncation is stored whole, also if its parts overtake each other. A truncation on the
// writer's own mount cannot come within a call, so the next write is never refused. G3
func TestWritesGoOnAfterATruncation(t *testing.T) { inBothNamespaces(t, "write after truncating") }

func writeAfterTruncating(mounts []string) error {
	data, err := unix.Mmap(-1, 0, largeWrite, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON)
	orPanic(err)
	return eachWrite(mounts, func(c *check, name string, call writeCall, fds [2]int, flags int) {
		writer := fds[0]
		if flags == unix.O_RDWR { // a cached descriptor with O_DIRECT sends the parts of any call together
			retrying(call, writer, data[:pageSize], 0, 0)
			writer = mustOpen(mounts[0], name, flags)
			defer unix.Close(writer)
			_, err := unix.FcntlInt(uintptr(writer), unix.F_SETFL, unix.O_DIRECT)
			orPanic(err)
		}
		retrying(call, writer, data, 0, 0)
		for round := range 6 {
			copy(data, bytes.Repeat([]byte{byte(1 + round)}, len(data)))
			off, local := round/4*len(data), round%2 == 0
			orPanic(os.Truncate(mounts[round%2]+"/"+name, 0))
			refusals := retrying(call, writer, data, int64(off), 0)
			c.that(refusals == 0 || !local, "%s was refused in round %d", name, round)
			c.holds(mounts[1], name, append(make([]byte, off), data...))
		}
	})
}
