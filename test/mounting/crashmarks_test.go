package mounting

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/succession"
	"github.com/distrifs/distrifs/test/cluster"
)

// awaitSaved waits until the worker has recorded for its successor that no handle has unsaved data.
func (s *scene) awaitSaved() {
	s.t.Helper()
	memory := s.sharedMemory()
	defer unix.Munmap(memory)
	handles := succession.Open(memory[len(memory)-succession.Size:], 0).Handles
	cluster.Until(s.t, cluster.StopLimit, "the mount notices that the data is saved", func() error {
		for r, handle := range handles.All() {
			if handles.Get(r, succession.HandleMarks)&succession.MarkUnsaved != 0 {
				return fmt.Errorf("handle %d is marked as unsaved", handle)
			}
		}
		return nil
	})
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
