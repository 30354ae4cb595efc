package coherence

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"sync"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/kernels"
)

func init() {
	cluster.Register("append by flag", appendByFlag)
	cluster.Register("append by flag at once", appendByFlagAtOnce)
	cluster.Register("fail writes", failWrites)
	cluster.Register("large appends", appendLargeRecords)
	cluster.Register("write parts", writeParts)
	cluster.Register("write without appending", writeWithoutAppending)
}

// A writeCall is pwritev2(2) or the same through another interface.
type writeCall func(fd int, p []byte, off int64, flags int) (int, error)

func byPwritev2(fd int, p []byte, off int64, flags int) (int, error) {
	return unix.Pwritev2(fd, [][]byte{p}, off, flags)
}

func byRing(fd int, p []byte, off int64, flags int) (int, error) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	r, err := newRing()
	orPanic(err)
	defer r.close()
	r.pinner.Pin(&p[0])
	r.submit(submission{
		opcode: ringOpWrite, fd: int32(fd), addr: uint64(uintptr(unsafe.Pointer(&p[0]))), length: uint32(len(p)),
		addr2: uint64(off), opFlags: uint32(flags),
	})
	return r.awaitCount()
}

func byAIO(fd int, p []byte, off int64, flags int) (int, error) {
	const opWrite = 1
	type iocb struct { // of io_submit(2)
		_                  uint64
		_, flags           uint32
		opcode, _          uint16
		fd                 uint32
		buf, length, start uint64
		_                  [2]uint64
	}
	var pinner runtime.Pinner
	defer pinner.Unpin()
	request := &iocb{flags: uint32(flags), opcode: opWrite, fd: uint32(fd), length: uint64(len(p)), start: uint64(off)}
	pinner.Pin(request)
	pinner.Pin(&p[0])
	request.buf = uint64(uintptr(unsafe.Pointer(&p[0])))
	if _, _, errno := unix.Syscall(unix.SYS_IO_SUBMIT, aioContext(), 1, uintptr(unsafe.Pointer(&request))); errno != 0 {
		panic(os.NewSyscallError("io_submit", errno))
	}
	var event [4]int64
	for n := uintptr(0); n != 1; {
		n, _, _ = unix.Syscall6(unix.SYS_IO_GETEVENTS, aioContext(), 1, 1, uintptr(unsafe.Pointer(&event)), 0, 0)
	}
	if event[2] < 0 {
		return 0, unix.Errno(-event[2])
	}
	return int(event[2]), nil
}

var aioContext = sync.OnceValue(func() (id uintptr) {
	if _, _, errno := unix.Syscall(unix.SYS_IO_SETUP, 1, uintptr(unsafe.Pointer(&id)), 0); errno != 0 {
		panic(os.NewSyscallError("io_setup", errno))
	}
	return id
})

// writeCalls returns those that the kernel offers.
func writeCalls() map[string]writeCall {
	calls := map[string]writeCall{"pwritev2": byPwritev2, "AIO": byAIO}
	if r, err := newRing(); err == nil {
		r.close()
		calls["io_uring"] = byRing
	}
	return calls
}

// retrying repeats a write that the mount has refused, and returns how often.
func retrying(call writeCall, fd int, p []byte, off int64, flags int) (refusals int) {
	for {
		n, err := call(fd, p, off, flags)
		if n == len(p) {
			return refusals
		}
		if refusals++; n > 0 || err != nil && err != unix.EINTR || refusals > 10000 {
			panic(fmt.Sprintf("attempt %d wrote %d of %d bytes: %v", refusals, n, len(p), err))
		}
	}
}

// eachWrite runs a test for each call and kind of descriptor, with a new file that is open on both mounts.
func eachWrite(mounts []string, test func(c *check, name string, call writeCall, fds [2]int, flags int)) error {
	c := &check{}
	for how, call := range writeCalls() {
		for _, flags := range []int{unix.O_WRONLY, unix.O_RDWR, unix.O_RDWR | unix.O_DIRECT} {
			name := fmt.Sprintf("%s-%#o", how, flags)
			fds := [2]int{mustOpen(mounts[0], name, flags|unix.O_CREAT), mustOpen(mounts[1], name, flags)}
			test(c, name, call, fds, flags)
			orPanic(errors.Join(unix.Close(fds[0]), unix.Close(fds[1])))
		}
	}
	return c.err()
}

func (c *check) holds(dir, name string, want []byte) {
	got, err := os.ReadFile(dir + "/" + name)
	c.that(bytes.Equal(got, want), "%s has %d bytes, which are not the %d that were written (%v)", name, len(got), len(want), err)
}

// RWF_APPEND appends, whatever the other mount has done. A caller whose flags the mount cannot read may
// have to try twice. G3
func TestAppendFlagAppends(t *testing.T) {
	inBothNamespaces(t, "append by flag")
}

func appendByFlag(args []string) error {
	return eachWrite(args, func(c *check, name string, call writeCall, fds [2]int, flags int) {
		var want []byte
		step := 0
		add := func(mount, size int) {
			step++
			record := bytes.Repeat([]byte{byte('a' + step)}, size)
			refusals := retrying(call, fds[mount], record, 0, unix.RWF_APPEND)
			mayBeBuffered := flags&unix.O_RDWR != 0 // then the kernel's size changes after the reply
			c.that(refusals <= 1 || mayBeBuffered, "%s: step %d was refused %d times", name, step, refusals)
			want = append(want, record...)
		}
		for i, size := range []int{10, 10, 4076, 5000, 1<<20 + 4096, 1<<20 + 4096, 10} {
			add(i%2, size)
		}
		orPanic(unix.Fsync(fds[0]))
		add(1, 10)
		c.holds(args[0], name, want)

		orPanic(unix.Ftruncate(fds[0], 7))
		want = want[:7]
		add(1, 10)
		add(1, 10)
		add(0, 10)
		c.holds(args[1], name, want)

		// The first mount gets a range lease, which does not show what the other one writes.
		for i := range 4 {
			retrying(byPwritev2, fds[i%2], []byte("x"), int64(len(want)), 0)
			want = append(want, 'x')
		}
		add(0, 10)
		c.holds(args[1], name, want)
	})
}

// Two threads on each of two mounts append and sync at the same time. G3
func TestConcurrentAppendsByFlagLoseNothing(t *testing.T) {
	inBothNamespaces(t, "append by flag at once")
}

func appendByFlagAtOnce(mounts []string) error {
	const writers, records = 4, 16
	record := func(writer, n int) []byte { return fmt.Appendf(nil, "%d %03d %93s\n", writer, n, "") }
	return eachWrite(mounts, func(c *check, name string, call writeCall, fds [2]int, _ int) {
		if name[:3] == "AIO" { // its context serves one thread
			return
		}
		var all sync.WaitGroup
		for writer := range writers {
			all.Go(func() {
				for n := range records {
					if retrying(call, fds[writer%2], record(writer, n), 0, unix.RWF_APPEND); n%4 == writer {
						orPanic(unix.Fsync(fds[writer%2]))
					}
				}
			})
		}
		all.Wait()
		got, err := os.ReadFile(mounts[0] + "/" + name)
		c.that(err == nil && len(got) == writers*records*len(record(0, 0)), "%s has %d bytes (%v)", name, len(got), err)
		for i := range writers * records {
			c.that(bytes.Contains(got, record(i%writers, i/writers)), "%s lacks record %d of writer %d", name, i/writers, i%writers)
		}
	})
}

// Mounts that write their own parts of a file are never refused, although the offset of such a write is
// often what the kernel takes for the end. G3
func TestWritesOfPartsAreNotRefused(t *testing.T) { inBothNamespaces(t, "write parts") }

func writeParts(mounts []string) error {
	return eachWrite(mounts, func(c *check, name string, call writeCall, fds [2]int, _ int) {
		const part, size = 2 << 20, 47008
		want := make([]byte, part+4*size)
		write := func(mount, off int) {
			p := bytes.Repeat([]byte{byte('a' + off%23)}, size)
			n, err := call(fds[mount], p, int64(off), 0)
			c.that(n == size, "%s: mount %d wrote %d bytes at %d: %v", name, mount, n, off, err)
			copy(want[off:], p)
		}
		for i := range 4 {
			write(1, part+i*size)
			write(0, i*size)
		}
		orPanic(errors.Join(unix.Fsync(fds[0]), unix.Fsync(fds[1])))
		write(1, 0)
		write(0, part)
		c.holds(mounts[0], name, want)
	})
}

// The kernel follows a failed write with a truncation to its stale size. Only the program's own counts. G3
func TestFailedWritesCutNothingOff(t *testing.T) {
	eachMounter(t, func(c *cluster.Cluster, mount mounter) {
		c.Tool("quota", "set", ":/", "--bytes", "96K").Must()
		c.Job("fail writes", mount(c).Path, mount(c).Path).Must()
	})
}

func failWrites(mounts []string) error {
	return eachWrite(mounts, func(c *check, name string, call writeCall, fds [2]int, flags int) {
		if flags == unix.O_RDWR { // it may be buffered, and then the write is short
			return
		}
		fail := func(call writeCall, size int) {
			n, err := call(fds[0], make([]byte, size), 1<<20, 0)
			c.that(err == unix.EDQUOT, "%s: a write of %d bytes gave %d, %v", name, size, n, err)
		}
		const tooMuch = 100 << 10
		retrying(byPwritev2, fds[0], []byte("one"), 0, 0)
		fail(byPwritev2, tooMuch)
		err := unix.Ftruncate(fds[0], 3)
		c.that(err == nil, "%s: a rollback to the same size gave %v", name, err)

		retrying(byPwritev2, fds[1], []byte("two"), 3, 0)
		fail(call, tooMuch)
		c.holds(mounts[1], name, []byte("onetwo"))

		fail(byPwritev2, tooMuch)
		if err = unix.Ftruncate(fds[0], 3); err == unix.EINTR {
			err = unix.Ftruncate(fds[0], 3)
		}
		c.that(err == nil, "%s: a rollback gave %v", name, err)
		c.holds(mounts[1], name, []byte("one"))

		retrying(byPwritev2, fds[1], []byte("two"), 3, 0)
		fail(call, 1<<20+4096) // its last part fits
		got, err := os.ReadFile(mounts[1] + "/" + name)
		c.that(bytes.HasPrefix(got, []byte("onetwo")), "%s begins with %.6q (%v)", name, got, err)
		orPanic(unix.Ftruncate(fds[1], 0))
	})
}

func TestNoAppendFlagDoesNotAppend(t *testing.T) {
	if kernels.NoAppend.Missing(t, "this test") {
		return
	}
	c, a, b := two(t)
	c.Job("write without appending", a.Path, b.Path).Must()
}

func writeWithoutAppending(mounts []string) error {
	c := &check{}
	for how, call := range writeCalls() {
		one, other := mustOpen(mounts[0], how, unix.O_CREAT|unix.O_WRONLY|unix.O_APPEND), mustOpen(mounts[1], how, unix.O_WRONLY|unix.O_APPEND)
		retrying(call, other, []byte("......"), 0, 0)
		want := ".b....cd"
		if how == "pwritev2" { // the flags of the others are unknown, and 0 is the end for this kernel
			retrying(call, one, []byte("a"), 0, unix.RWF_NOAPPEND)
			want = "ab....cd"
		}
		retrying(call, one, []byte("c"), 0, 0)
		retrying(call, other, []byte("b"), 1, unix.RWF_NOAPPEND)
		retrying(call, other, []byte("d"), 0, 0)
		c.holds(mounts[0], how, []byte(want))
	}
	return c.err()
}

// The kernel passes a call of many bytes or buffers on in parts. G3
func TestLargeAppendsStayWhole(t *testing.T) {
	eachMounter(t, func(c *cluster.Cluster, mount mounter) {
		a, b := mount(c), mount(c)
		c.Job("large appends", a.Path, b.Path, fmt.Sprint(slices.Contains(a.Args, "--pid"))).Must()
	})
}

func appendLargeRecords(args []string) error {
	c, hidden := &check{}, args[2] == "true"
	for _, way := range []struct{ open, call, buffers, size, records int }{
		{unix.O_APPEND, 0, 1, 3 << 20, 6}, {unix.O_APPEND, 0, 1, 1 << 20, 6}, {0, unix.RWF_APPEND, 1, 3 << 20, 6},
		{unix.O_APPEND, 0, 700, 4, 200}, {0, unix.RWF_APPEND, 700, 4, 200},
	} {
		if hidden && (way.call != 0 || way.buffers > 1) { // only /proc shows those
			continue
		}
		name, size := fmt.Sprint(way), way.buffers*way.size
		var all sync.WaitGroup
		fds := []int{mustOpen(args[0], name, unix.O_WRONLY|unix.O_CREAT|way.open), mustOpen(args[1], name, unix.O_WRONLY|way.open)}
		for i, fd := range fds {
			record := slices.Repeat([][]byte{bytes.Repeat([]byte{byte(1 + i)}, way.size)}, way.buffers)
			all.Go(func() {
				for range way.records {
					_, err := unix.Pwritev2(fd, record, -1, way.call)
					orPanic(err)
				}
			})
		}
		all.Wait()
		got, err := os.ReadFile(args[0] + "/" + name)
		torn := 0
		for record := range slices.Chunk(got, size) {
			if bytes.Count(record, record[:1]) != size {
				torn++
			}
		}
		c.that(torn == 0 && len(got) == 2*way.records*size, "%+v: %d torn records in %d bytes (%v)", way, torn, len(got), err)
	}
	return c.err()
}
