package mounting

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/fusefs"
	"github.com/distrifs/distrifs/test/cluster"
)

// scene is a cluster with the mount under test, a, and a witness, b.
type scene struct {
	*cluster.Cluster
	t    *testing.T
	a, b *cluster.Mount

	program string // the path that a restarts to
}

// Leases outlast every test, so one that waits for a dead worker's session fails.
var longLeases = []string{"--lease-time", "5m", "--session-timeout", "10m"}

func newScene(t *testing.T, args ...string) *scene {
	return newSceneOf(t, cluster.Options{Memory: true, MasterArgs: longLeases}, args...)
}

func newSceneOf(t *testing.T, o cluster.Options, args ...string) *scene {
	s := &scene{Cluster: cluster.Start(t, o), t: t}
	s.a = s.NewMount(args...)
	s.program = s.a.Install()
	s.a.Launch()
	s.a.WaitReady()
	s.b = s.Mount()
	return s
}

func (s *scene) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatalf("%v\n%s", err, s.a.Output())
	}
}

func (s *scene) fails(what string, err, want error) {
	s.t.Helper()
	if !errors.Is(err, want) {
		s.t.Errorf("%s: %v, want %v", what, err, want)
	}
}

func (s *scene) restart() {
	s.t.Helper()
	before, _ := fusefs.ServingPID(s.a.Path)
	_, err := fusefs.Restart(s.a.Path)
	s.must(err)
	if after, known := fusefs.ServingPID(s.a.Path); !known || after == before {
		s.t.Fatalf("process %d served before the restart, and %d after it", before, after)
	}
}

// open returns a descriptor that is closed when the test ends.
func (s *scene) open(m *cluster.Mount, name string, flags int) *os.File {
	s.t.Helper()
	fd, err := unix.Open(filepath.Join(m.Path, name), flags|unix.O_CLOEXEC, 0o644)
	s.must(err)
	f := os.NewFile(uintptr(fd), name)
	s.t.Cleanup(func() { f.Close() })
	return f
}

// create makes a file through a, and returns a descriptor through which it was not written.
func (s *scene) create(name, text string) *os.File {
	s.t.Helper()
	s.must(os.WriteFile(filepath.Join(s.a.Path, name), []byte(text), 0o644))
	return s.open(s.a, name, unix.O_RDWR)
}

func (s *scene) write(f *os.File, off int64, text string) {
	s.t.Helper()
	_, err := f.WriteAt([]byte(text), off)
	s.must(err)
}

func (s *scene) reads(f *os.File, want string) {
	s.t.Helper()
	data := make([]byte, len(want)+1)
	n, err := unix.Pread(int(f.Fd()), data, 0)
	if s.must(err); string(data[:n]) != want {
		s.t.Errorf("%s holds %.40q, want %.40q", f.Name(), data[:n], want)
	}
}

func (s *scene) holds(m *cluster.Mount, name, want string) {
	s.t.Helper()
	data, err := os.ReadFile(filepath.Join(m.Path, name))
	if s.must(err); string(data) != want {
		s.t.Errorf("%s holds %.40q on %s, want %.40q", name, data, m.Name, want)
	}
}

func (s *scene) mapShared(f *os.File, size int) []byte {
	s.t.Helper()
	memory, err := unix.Mmap(int(f.Fd()), 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	s.must(err)
	s.t.Cleanup(func() { _ = unix.Munmap(memory) })
	return memory
}

func tryFlock(f *os.File) error { return unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB) }

// lockRange sets a lock of the open file, which closing another descriptor does not release.
func lockRange(f *os.File, kind int16) error {
	return unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: kind, Start: 2, Len: 3})
}
