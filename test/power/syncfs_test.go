package power

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// One mount is synced with syncfs, and one with fsync of its root.
func TestSyncOfAMountSurvivesAPowerCut(t *testing.T) {
	needsDisks(t)
	t.Parallel()
	s := newSite(t, *seed, cluster.Options{})
	syncs := map[*cluster.Mount]func(int) error{s.Mount(): unix.Syncfs, s.Mount(): unix.Fsync}
	for m, sync := range syncs {
		dir := filepath.Join(m.Path, m.Name)
		s.Shell(m.Path, "mkdir "+m.Name+"; cd "+m.Name+"; echo ------ >mapped; sync -f .; echo closed >1; mv 1 closed; chmod 604 closed")
		root, err := os.Open(m.Path)
		expect.NoError(t, err)
		defer root.Close()
		f, err := os.OpenFile(filepath.Join(dir, "mapped"), os.O_RDWR, 0)
		expect.NoError(t, err)
		defer f.Close()
		memory, err := unix.Mmap(int(f.Fd()), 0, 6, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
		expect.NoError(t, err)
		defer unix.Munmap(memory)
		copy(memory, "stored")
		expect.NoError(t, sync(int(root.Fd())))
	}
	s.cut()
	s.startServers(0)
	s.WaitAlive()
	witness := s.Mount()
	for m := range syncs {
		if got := s.Shell(filepath.Join(witness.Path, m.Name), "cat *; stat -c %a closed"); got != "closed\nstored\n604\n" {
			t.Errorf("%s has kept %q", m.Name, got)
		}
	}
}
