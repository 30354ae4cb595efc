package mounting

import (
	"errors"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/test/cluster"
)

// Only the bytes that were stored are written, so another mount's write to the page stays.
func TestCrashKeepsStoresToMappings(t *testing.T) {
	s := newScene(t)
	memory := s.mapShared(s.create("file", "old"), 3)
	memory[0] = 'O'
	s.Master.Pause()
	s.a.Crash()
	s.a.Crash()
	s.Master.Resume()
	theirs := s.open(s.b, "file", unix.O_RDWR)
	s.write(theirs, 2, "D")
	s.must(errors.Join(theirs.Close(), unix.Msync(memory, unix.MS_SYNC)))
	s.holds(s.b, "file", "OlD")
	s.must(s.open(s.a, ".", unix.O_RDONLY).Sync())
}

// The worker dies with the data of a WRITE, which waits for the other mount's lease.
func TestCrashDuringTheWriteBackOfAMapping(t *testing.T) {
	cluster.NeedsLeases(t)
	s := newScene(t)
	const size = 64 << 10
	s.Shell(s.b.Path, "head -c 64K /dev/zero >file")
	s.open(s.b, "file", unix.O_RDWR)
	memory := s.mapShared(s.open(s.a, "file", unix.O_RDWR), size)
	s.holds(s.b, "file", string(memory))
	want := strings.Repeat("x", size)
	copy(memory, want)
	s.Master.Pause()
	synced := make(chan error, 1)
	go func() { synced <- unix.Msync(memory, unix.MS_SYNC) }()
	time.Sleep(200 * time.Millisecond) // the outcome is the same if the worker has yet to read it
	s.a.Crash()
	s.Master.Resume()
	s.must(<-synced)
	s.holds(s.b, "file", want)
}

// The lock is on another file than the mapping.
func TestStoresBeforeAnUnlockOutliveTheMount(t *testing.T) {
	testsize.Timers(t)
	s := newSceneOf(t, cluster.Options{Memory: true, MasterArgs: []string{"--lease-time", "2s", "--session-timeout", "4s"}})
	s.Shell(s.b.Path, "printf 0 >counter")
	survivor := s.open(s.b, "counter", unix.O_RDWR)
	lock, memory := s.create("lock", ""), s.mapShared(s.open(s.a, "counter", unix.O_RDWR), 1)
	for range 3 {
		s.must(tryFlock(lock))
		memory[0]++
		s.must(lockKinds["flock"].unlock(lock))
	}
	s.a.Kill()
	s.reads(survivor, "3")
}
