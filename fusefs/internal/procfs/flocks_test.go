package procfs

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/mounts"
)

// watched tells a Flocks of the opens in a local filesystem, which shows locks in the same way.
type watched struct {
	*Flocks
	t       *testing.T
	self    uint32
	handles uint64
	clock   time.Time
	lowest  int // descriptor: beyond those that Flocks opens, and those that earlier tests leave to the collector
}

func watch(t *testing.T) *watched {
	var stat unix.Stat_t
	w := &watched{t: t, self: uint32(os.Getpid()), clock: time.Now()}
	w.lowest = slices.Max(numbersIn("/proc/self/fd")) + 2*len(descriptors{}.files)
	w.must(unix.Stat(t.TempDir(), &stat))
	device := fmt.Sprintf("%d:%d", unix.Major(stat.Dev), unix.Minor(stat.Dev))
	table, err := mountsByID(w.self)
	if w.must(err); !hasDevice(table, device) {
		t.Skip("the temporary directory has a device of its own, as on Btrfs")
	}
	w.Flocks = NewFlocks(device, func() time.Time {
		w.clock = w.clock.Add(time.Nanosecond)
		return w.clock
	})
	return w
}

func hasDevice(table map[string]mounts.Mount, device string) (has bool) {
	for _, m := range table {
		has = has || m.Device == device
	}
	return has
}

func (w *watched) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *watched) open(path string) (f *os.File, number uint64) {
	low, err := os.Open(path)
	w.must(err)
	defer low.Close()
	fd, err := unix.FcntlInt(low.Fd(), unix.F_DUPFD_CLOEXEC, w.lowest)
	w.must(err)
	f = os.NewFile(uintptr(fd), path)
	w.t.Cleanup(func() { f.Close() })
	var stat unix.Stat_t
	w.must(unix.Fstat(int(f.Fd()), &stat))
	w.handles++
	w.Opened(stat.Ino, w.handles, w.self, false)
	return f, stat.Ino
}

func (w *watched) sleeper(files ...*os.File) uint32 {
	cmd := exec.Command("sleep", "1000")
	cmd.ExtraFiles = files
	w.must(cmd.Start())
	w.t.Cleanup(func() { _, _ = cmd.Process.Kill(), cmd.Wait() })
	return uint32(cmd.Process.Pid)
}

func (w *watched) expect(number uint64, thread uint32, want Flock) {
	w.t.Helper()
	if got, _ := w.HeldBy(number, thread); got != want {
		w.t.Errorf("thread %d holds %+v, want %+v", thread, got, want)
	}
}

func TestFlocksFollowTheDescriptor(t *testing.T) {
	w, dir := watch(t), t.TempDir()
	w.open(dir) // a second handle, which is never locked
	f, number := w.open(dir)
	child := w.sleeper()
	w.expect(number, w.self, Flock{})
	w.clock = w.clock.Add(time.Hour)
	for how, want := range map[int]Flock{unix.LOCK_SH: {true, false, w.self}, unix.LOCK_EX: {true, true, w.self}} {
		w.must(unix.Flock(int(f.Fd()), how))
		w.expect(number, w.self, want)
		w.expect(number, child, want)
		w.expect(number, uint32(os.Getppid()), Flock{})
		w.expect(number, 0, Flock{})
	}
	before, _ := w.Current(number)
	w.sleeper(f)
	w.must(f.Close())
	w.expect(number, w.self, Flock{})
	if now, continued := w.Current(number); !now.Held || now != before || continued != Yes {
		t.Errorf("the lock of a process that has never called is %+v, %v; want %+v", now, continued, before)
	}
}

// The opener gets its descriptor only when it next runs, which may be after several polls.
func TestPollsFindALateDescriptor(t *testing.T) {
	w, dir := watch(t), t.TempDir()
	var stat unix.Stat_t
	w.must(unix.Stat(dir, &stat))
	w.Opened(stat.Ino, 1, w.self, false)
	for range 3 {
		w.Current(stat.Ino)
	}
	f, err := os.Open(dir)
	w.must(err)
	defer f.Close()
	w.must(unix.Flock(int(f.Fd()), unix.LOCK_EX))
	if now, _ := w.Current(stat.Ino); !now.Held {
		t.Error("the lock is not found")
	}
}

// As rm -r in a server does.
func TestFlocksReadLittle(t *testing.T) {
	const others, dirs, calls = 200, 20, 10
	w := watch(t)
	for range others {
		f, err := os.Open(os.DevNull)
		w.must(err)
		defer f.Close()
	}
	_, top := w.open(t.TempDir())
	w.expect(top, w.self, Flock{})
	before := w.infos.reads
	for range dirs {
		f, number := w.open(t.TempDir())
		for range calls {
			w.expect(number, w.self, Flock{})
		}
		w.must(f.Close())
		w.Closed(number, w.handles)
	}
	if reads := w.infos.reads - before; reads > dirs*calls+2*nearby {
		t.Errorf("%d calls have read %d descriptors", dirs*calls, reads)
	}
	before = w.infos.reads
	for range calls {
		w.expect(top, uint32(os.Getppid()), Flock{})
	}
	if reads := w.infos.reads - before; reads != 0 {
		t.Errorf("the calls of a process without the directory have read %d descriptors", reads)
	}
}

func TestFlocksAreFoundAmongManyDescriptors(t *testing.T) {
	w, dir := watch(t), t.TempDir()
	var first *os.File
	var number uint64
	for i := range manyDescriptors + 1 {
		if f, n := w.open(dir); i == 0 {
			first, number = f, n
		}
	}
	w.expect(number, w.self, Flock{})
	w.must(unix.Flock(int(first.Fd()), unix.LOCK_EX))
	w.expect(number, w.self, Flock{true, true, w.self})
}

func TestScanHoldsUpNobody(t *testing.T) {
	w, dir := watch(t), t.TempDir()
	var number uint64
	for range 100 {
		_, number = w.open(dir)
	}
	var reads, most uint64
	w.now = func() time.Time { // each time that the mutex is taken
		reads, most = w.infos.reads, max(most, w.infos.reads-reads)
		return w.clock
	}
	w.HeldBy(number, w.self)
	if w.now(); reads < 100 || most > 2*nearby {
		t.Errorf("%d of %d descriptors were read without releasing the mutex", most, reads)
	}
}

func TestPollsDoNotSpoilTheGuessOfADescriptor(t *testing.T) {
	const dirs = 100
	w := watch(t)
	_, first := w.open(t.TempDir())
	w.expect(first, w.self, Flock{})
	w.Current(first)
	w.clock = w.clock.Add(rescanTime)
	_, second := w.open(t.TempDir()) // beyond the files that the scan has opened
	w.expect(second, w.self, Flock{})
	w.expect(second, w.self, Flock{})
	before := w.infos.reads
	for range dirs {
		w.Current(first)
		_, number := w.open(t.TempDir())
		w.expect(number, w.self, Flock{})
	}
	if reads := w.infos.reads - before; reads > 2*nearby*dirs { // so none has needed a scan
		t.Errorf("%d opens have read %d descriptors", dirs, reads)
	}
}

// A process opens many directories before the first of them is polled.
func TestLatePollsFindTheirDescriptors(t *testing.T) {
	const dirs = 100
	w, top := watch(t), t.TempDir()
	_, first := w.open(top)
	w.expect(first, w.self, Flock{})
	var numbers []uint64
	for range dirs {
		_, number := w.open(t.TempDir())
		numbers = append(numbers, number)
	}
	before := w.infos.reads
	for _, number := range slices.Backward(numbers) {
		w.Current(number)
	}
	if reads := w.infos.reads - before; reads != dirs {
		t.Errorf("%d polls have read %d descriptors", dirs, reads)
	}
}
