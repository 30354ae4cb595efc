package coherence

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
)

func init() { cluster.Register("write during a late cut", writeDuringLateCut) }

// The thread that learns of another mount's truncation zeroes the last page, however late it runs.
// That must not hit the bytes of a write that the mount has yet to read from that page. G1
func TestWriteDuringALateCut(t *testing.T) {
	cluster.NeedsRoot(t, "for real-time scheduling")
	c, a, b := two(t)
	args := []string{a.Path + "/file", b.Path + "/file", fmt.Sprint(a.Worker())}
	for _, server := range c.Chunkservers {
		args = append(args, fmt.Sprint(server.Pid()))
	}
	c.Job("write during a late cut", args...).Must()
}

// writeDuringLateCut pauses processes to widen the race. A step that outlasts its pause only makes
// the race less likely.
func writeDuringLateCut(args []string) error {
	const cut, pause = 100, 50 * time.Millisecond
	here, elsewhere, mount, chunkservers := args[0], args[1], args[2:3], args[3:]
	runtime.GOMAXPROCS(16)
	want := bytes.Repeat([]byte("x"), pageSize/2)
	orPanic(os.WriteFile(elsewhere, want, 0o644))
	fd, err := unix.Open(here, unix.O_RDWR, 0)
	orPanic(err)
	page := mapShared(fd, pageSize, unix.PROT_READ)
	readPage := func() error { return unix.Madvise(page, unix.MADV_POPULATE_READ) }
	orPanic(os.Truncate(elsewhere, cut))

	// A READ locks the page, so that the late thread sleeps between setting the size and zeroing.
	late, stopped, written := newLatecomer(), make(chan struct{}), make(chan error)
	signalAll(chunkservers, unix.SIGSTOP)
	time.Sleep(pause)
	go func() {
		_ = readPage() // may fail beside a truncation
		_, first := unix.Pwrite(fd, want[:1], 0)
		read := readPage()
		signalAll(mount, unix.SIGSTOP)
		time.Sleep(pause)
		close(stopped)
		_, second := unix.Pwrite(fd, want[cut:], cut)
		written <- cmp.Or(first, read, second)
	}()
	time.Sleep(pause)
	late.calls <- func() { orPanic(unix.Fstat(fd, new(unix.Stat_t))) }
	time.Sleep(pause)
	late.until.Store(time.Now().Add(4 * pause).UnixNano())
	time.Sleep(time.Millisecond)
	signalAll(chunkservers, unix.SIGCONT)

	<-stopped
	time.Sleep(time.Until(time.Unix(0, late.until.Load())) + pause)
	signalAll(mount, unix.SIGCONT)
	<-late.over
	orPanic(cmp.Or(<-written, unix.Fsync(fd)))
	if got, err := os.ReadFile(elsewhere); !bytes.Equal(got, want) {
		return fmt.Errorf("the file has %d bytes, %d of them zeros (%v)", len(got), bytes.Count(got, []byte{0}), err)
	}
	return nil
}

func signalAll(pids []string, signal unix.Signal) {
	for _, text := range pids {
		pid, err := strconv.Atoi(text)
		orPanic(err)
		orPanic(unix.Kill(pid, signal))
	}
}
