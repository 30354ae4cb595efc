package mounting

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/succession"
	"github.com/distrifs/distrifs/test/cluster"
)

// checkSaved fails if the worker has recorded for its successor that a handle has unsaved data.
func checkSaved(memory []byte) error {
	handles := succession.Open(memory[len(memory)-succession.Size:], 0).Handles
	for r, handle := range handles.All() {
		if handles.Get(r, succession.HandleMarks)&succession.MarkUnsaved != 0 {
			return fmt.Errorf("handle %d is marked as unsaved", handle)
		}
	}
	return nil
}

// awaitSaved waits until checkSaved passes.
func (s *scene) awaitSaved() {
	s.t.Helper()
	memory := s.sharedMemory()
	defer unix.Munmap(memory)
	cluster.Until(s.t, cluster.StopLimit, "the mount notices that the data is saved", func() error { return checkSaved(memory) })
}

// The marks are read at once, because the worker's periodic check would soon hide a missing step.
func TestCrashAfterAnyKindOfSyncIsNoLoss(t *testing.T) {
	cluster.NeedsLeases(t)
	s := newScene(t)
	memory := s.sharedMemory()
	defer unix.Munmap(memory)
	root := s.open(s.a, ".", unix.O_RDONLY)
	var files []*os.File
	for name, save := range map[string]func(f *os.File) error{
		"fsync of the root":           func(*os.File) error { return root.Sync() },
		"fsync of another descriptor": func(f *os.File) error { return s.open(s.a, f.Name(), unix.O_RDONLY).Sync() },
		"fdatasync of another":        func(f *os.File) error { return unix.Fdatasync(int(s.open(s.a, f.Name(), unix.O_RDWR).Fd())) },
		"fsync on another mount":      func(f *os.File) error { return s.open(s.b, f.Name(), unix.O_RDONLY).Sync() },
		"O_SYNC write of another": func(f *os.File) error {
			_, err := s.open(s.a, f.Name(), unix.O_WRONLY|unix.O_SYNC).WriteString(f.Name()[:1])
			return err
		},
		"O_SYNC copy by another": func(f *os.File) error {
			from, to := s.create("source", f.Name()), s.open(s.a, f.Name(), unix.O_WRONLY|unix.O_SYNC)
			_, err := unix.CopyFileRange(int(from.Fd()), nil, int(to.Fd()), nil, 1, 0)
			return err
		},
		"msync of a mapping": func(f *os.File) error {
			mapped, err := unix.Mmap(int(s.open(s.a, f.Name(), unix.O_RDWR).Fd()), 0, 1, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
			s.must(err)
			s.open(s.a, f.Name(), unix.O_RDWR) // the kernel may write the page back through this one
			mapped[0] = f.Name()[0]
			return errors.Join(unix.Msync(mapped, unix.MS_SYNC), unix.Munmap(mapped))
		},
		"snapshot": func(*os.File) error {
			_, err := s.Tool("snapshot", "create", ":/", "saved").Wait(cluster.JobLimit)
			return err
		},
	} {
		f := s.create(name, "")
		s.write(f, 0, name)
		if s.must(save(f)); checkSaved(memory) != nil {
			t.Errorf("after %s, a crash would break a descriptor", name)
		}
		files = append(files, f)
	}
	last := s.create("last", "")
	s.write(last, 0, "last")
	s.must(root.Sync())
	s.a.Crash()
	for _, f := range append(files, last) {
		s.reads(f, f.Name())
		s.must(errors.Join(f.Sync(), f.Close()))
	}
	s.must(root.Sync())
}

// sharedMemory maps, for reading, the file that the keeper of mount a shares with its workers.
func (s *scene) sharedMemory() []byte {
	s.t.Helper()
	descriptors, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", s.a.Pid()))
	for _, path := range descriptors {
		if target, _ := os.Readlink(path); !strings.HasPrefix(target, "/memfd:distrifs-mount") {
			continue
		}
		f, err := os.Open(path)
		s.must(err)
		info, err := f.Stat()
		s.must(err)
		memory, err := unix.Mmap(int(f.Fd()), 0, int(info.Size()), unix.PROT_READ, unix.MAP_SHARED)
		s.must(errors.Join(err, f.Close()))
		return memory
	}
	s.t.Fatal("the keeper has no shared memory")
	return nil
}
