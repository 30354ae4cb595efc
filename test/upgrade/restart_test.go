//go:build release

package upgrade

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/fusefs"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// liveMount is a mount of the release, with what programs hold on it while its worker changes.
type liveMount struct {
	*rollout
	mount   *cluster.Mount
	program string // the symlink that a restart runs

	dirty, unlinked, flocked, ranged *os.File
	mapped                           *os.File
	memory                           []byte
	written                          string // to dirty, unlinked and memory
}

// mappedTail is beyond the pages that a mount keeps copies of.
const mappedTail = 33 << 20

func (l *liveMount) open(m *cluster.Mount, name string) *os.File {
	l.t.Helper()
	f, err := os.OpenFile(filepath.Join(m.Path, name), os.O_CREATE|os.O_RDWR, 0o644)
	expect.NoError(l.t, err)
	l.t.Cleanup(func() { f.Close() })
	return f
}

func tryFlock(f *os.File) error { return unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB) }

func tryRange(f *os.File) error {
	return unix.FcntlFlock(f.Fd(), unix.F_SETLK, &unix.Flock_t{Type: unix.F_WRLCK, Start: 2, Len: 3})
}

func startLiveMount(t *testing.T) *liveMount {
	l := &liveMount{rollout: startRollout(t, loopbackLayout)}
	m := l.newMount("client")
	m.UseBinaries(*releaseDir)
	l.mount, l.program = m, m.Install()
	m.Launch()
	m.WaitReady()
	l.load.Start(m)

	l.dirty, l.unlinked, l.mapped = l.open(m, "dirty"), l.open(m, "unlinked"), l.open(m, "mapped")
	l.flocked, l.ranged = l.open(m, "flocked"), l.open(m, "ranged")
	expect.NoError(t, os.Remove(l.unlinked.Name()), tryFlock(l.flocked), tryRange(l.ranged), l.mapped.Truncate(mappedTail+4096))
	var err error
	l.memory, err = unix.Mmap(int(l.mapped.Fd()), 0, mappedTail+4096, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	expect.NoError(t, err)
	t.Cleanup(func() { _ = unix.Munmap(l.memory) })
	return l
}

// restartInto replaces the worker while the files have unsaved data.
func (l *liveMount) restartInto(binaries string) {
	l.t.Helper()
	line := fmt.Sprintln("line at", len(l.written))
	copy(l.memory[len(l.written):], line)
	for at := 4096; at < mappedTail; at += 4096 {
		if l.memory[at] != 0 {
			l.t.Fatalf("byte %d of the mapping has changed", at)
		}
	}
	copy(l.memory[mappedTail+len(l.written):], line)
	for _, f := range []*os.File{l.dirty, l.unlinked} {
		_, err := f.WriteString(line)
		expect.NoError(l.t, err)
	}
	l.written += line

	want, err := filepath.EvalSymlinks(filepath.Join(binaries, "distrifs-mount"))
	expect.NoError(l.t, err, os.Remove(l.program), os.Symlink(want, l.program))
	if out, err := l.mount.Restart(); err != nil {
		l.t.Fatalf("restart into %s: %v: %s", want, err, out)
	}
	pid, _ := fusefs.ServingPID(l.mount.Path)
	if runs, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", pid)); runs != want {
		l.t.Fatalf("the worker runs %s (%v), want %s", runs, err, want)
	}
	l.wantLocksHeld()
	l.wantWritten()
	l.load.Verify()
}

func (l *liveMount) wantLocksHeld() {
	l.t.Helper()
	flocked, ranged := l.open(l.second, "flocked"), l.open(l.second, "ranged")
	if errA, errB := tryFlock(flocked), tryRange(ranged); errA != unix.EAGAIN || errB != unix.EAGAIN {
		l.t.Fatalf("another mount tries the locks: flock: %v, fcntl: %v; want EAGAIN", errA, errB)
	}
}

func (l *liveMount) wantWritten() {
	l.t.Helper()
	expect.NoError(l.t, l.dirty.Sync(), l.unlinked.Sync(), unix.Msync(l.memory, unix.MS_SYNC))
	for f, off := range map[*os.File]int64{
		l.unlinked: 0, l.open(l.second, "dirty"): 0, l.open(l.second, "mapped"): 0, l.open(l.second, "mapped"): mappedTail,
	} {
		data := make([]byte, 4096)
		n, err := unix.Pread(int(f.Fd()), data, off)
		if got := strings.TrimRight(string(data[:max(n, 0)]), "\x00"); got != l.written {
			l.t.Fatalf("%s holds %q (%v), want %q", f.Name(), got, err, l.written)
		}
	}
}

// The keeper stays the release's throughout, so today's worker must also recover under it.
func TestReleasedMountRestartsIntoThisBuild(t *testing.T) {
	l := startLiveMount(t)
	l.restartInto(l.current) // before the servers
	l.restartInto(*releaseDir)
	for _, p := range l.servers() {
		l.replace(p, l.current)
	}
	l.restartInto(l.current) // and after them, as docs/UPGRADING.md has it
	l.wantManifest(l.mount, l.want)
	l.replace(l.first.Process, l.current)
	l.restartInto(l.current)

	expect.NoError(t, l.flocked.Close(), l.ranged.Close())
	flocked, ranged := l.open(l.second, "flocked"), l.open(l.second, "ranged")
	cluster.Until(t, cluster.StopLimit, "the locks are released", func() error { return errors.Join(tryFlock(flocked), tryRange(ranged)) })

	l.load.Stop(l.mount)
	l.memory[mappedTail+4095] = 1
	l.mount.Crash()
	expect.NoError(t, unix.Msync(l.memory, unix.MS_SYNC))
	l.wantManifest(l.mount, l.want)
	l.load.Finish()
	l.useLevels(l.mount, l.from)
	l.untilSuccess("fsck")
}
