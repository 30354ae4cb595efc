package sim

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client/hooks"
	"github.com/distrifs/distrifs/proto"
)

func (m *machine) leaveFree(bytes uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	total, free, _ := m.disk.Usage("/") // fails only by injection
	m.disk.SetCapacity(total - free + bytes)
}

// closeEarly writes a new file, and closes it as a mount with async-close does.
func (s *scene) closeEarly(m *mount, dir proto.InodeID, name string, size int) (early bool, err error) {
	f, err := m.client.CreateInode(s.Context(), root, dir, name, 0o666, unix.O_RDWR)
	if err != nil {
		return false, err
	}
	_, err = f.WriteAt(bytes.Repeat([]byte{'a'}, size), 0)
	if early = err == nil && hooks.Mount(m.client).StartFlush(f); early {
		s.c.ghosts.Go(func() { f.Close() }) // the kernel's RELEASE
		return true, nil
	}
	if closed := f.Close(); err == nil {
		err = closed
	}
	return false, err
}

func TestAsyncCloseHidesNoLackOfSpace(t *testing.T) {
	stage(t, func(s *scene) {
		mounts := []*mount{s.mount(), s.mount()}
		for _, server := range s.c.chunks {
			server.leaveFree(4 << 20)
		}
		time.Sleep(5 * time.Second)
		var closed []string
		for i := range 60 {
			if _, err := s.closeEarly(mounts[i%2], proto.RootInode, fmt.Sprint(i), 200<<10); err == nil {
				closed = append(closed, fmt.Sprint(i))
			}
		}
		if len(closed) == 0 || len(closed) == 60 {
			s.Errorf("%d of 60 files were closed without an error", len(closed))
		}
		for _, name := range closed {
			s.wantNamed(mounts[0], name, "204800a")
		}
	})
}

func TestAsyncCloseDependsOnTheFilesChunkservers(t *testing.T) {
	stage(t, func(s *scene) {
		m := s.mount()
		wantEarly := func(name string, want bool) {
			s.Helper()
			time.Sleep(5 * time.Second)
			if early, err := s.closeEarly(m, proto.RootInode, name, 1000); early != want || err != nil {
				s.Errorf("%s: the close is early: %v, error: %v", name, early, err)
			}
		}
		wantEarly("plenty", true)
		s.c.chunks[0].fillDisk()
		wantEarly("another server is full", true)
		for _, server := range s.c.chunks[2:] {
			server.leaveFree(100 << 20)
		}
		wantEarly("its own are short", false)
		for _, server := range s.c.chunks {
			server.freeDisk()
		}
		wantEarly("space is back", true)
	})
}
