package mounting

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/pagecache"
)

func TestAsyncClose(t *testing.T) {
	cluster.NeedsLeases(t)
	s := newScene(t, "-o", "async-close")
	put := func(name string) { s.must(os.WriteFile(filepath.Join(s.a.Path, name), []byte(name), 0o644)) }
	for what, then := range map[string]func(){"nothing": func() {}, "restart": s.restart, "unmount": s.a.Remount} {
		for i := range 20 {
			put(fmt.Sprint(what, i))
		}
		then()
		for i := 19; i >= 0; i-- {
			s.holds(s.b, fmt.Sprint(what, i), fmt.Sprint(what, i))
		}
	}

	put("good")
	root := s.open(s.a, ".", unix.O_RDONLY)
	s.must(root.Sync())
	f := s.open(s.a, "new", unix.O_WRONLY|unix.O_CREAT)
	for _, p := range s.Chunkservers {
		p.Pause()
	}
	s.write(f, 0, "new")
	s.must(f.Close())
	s.a.Crash()
	for _, p := range s.Chunkservers {
		p.Resume()
	}
	s.fails("rename of the lost file", os.Rename(filepath.Join(s.a.Path, "new"), filepath.Join(s.a.Path, "good")), unix.EIO)
	s.holds(s.b, "good", "good")
	s.fails("the next sync", root.Sync(), unix.EIO)
	s.must(root.Sync())
	cluster.Until(t, cluster.StopLimit, "health warns", func() error {
		if out, _ := s.Tool("health").Wait(cluster.JobLimit); !strings.Contains(out, "lost data of closed files") {
			return errors.New(out)
		}
		return nil
	})
	if !strings.Contains(s.a.Output(), "a file has lost data after its close returned") {
		t.Errorf("the log lacks the loss:\n%s", s.a.Output())
	}
}

func TestLateErrorKeepsItsDirectoryFromBeingPublished(t *testing.T) {
	cluster.NeedsLeases(t)
	s := newScene(t, "-o", "async-close,io-timeout=5s")
	path := func(name string) string { return filepath.Join(s.a.Path, name) }
	s.must(errors.Join(os.MkdirAll(path("build/sub"), 0o755), os.Mkdir(path("other"), 0o755)))
	f := s.open(s.a, "build/sub/f", unix.O_WRONLY|unix.O_CREAT)
	name := s.open(s.a, "build/sub/f", unix.O_PATH) // once the kernel forgets it, all directories fail
	for _, p := range s.Chunkservers {
		p.Stop()
	}
	s.write(f, 0, "lost")
	s.must(f.Close())
	s.fails("rename of a directory above it", os.Rename(path("build"), path("release")), unix.EIO)
	s.fails("fsync of its directory", s.open(s.a, "build/sub", unix.O_RDONLY).Sync(), unix.EIO)
	s.must(errors.Join(s.open(s.a, "other", unix.O_RDONLY).Sync(), os.Rename(path("other"), path("moved"))))
	s.must(name.Close())
	_ = pagecache.Drop() // without root, the name is still known
	s.fails("rename above a forgotten name", os.Rename(path("build"), path("release")), unix.EIO)
	s.fails("fsync beside a forgotten name", s.open(s.a, "build/sub", unix.O_RDONLY).Sync(), unix.EIO)
	s.must(errors.Join(os.Remove(path("build/sub/f")), os.Rename(path("build"), path("release"))))
	s.fails("a sync of the mount", s.open(s.a, ".", unix.O_RDONLY).Sync(), unix.EIO)
}
