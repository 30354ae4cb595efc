package wal

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// A full copy-on-write filesystem refuses even a write to prepared space, or half of it.
func TestLogOutlastsAFailedOverwrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := disk.NewMem()
		g, j := start(t, tiny(m))
		propose(t, g, "first")
		free := m.Inject(disk.Fault{Op: disk.OpWrite, Err: syscall.ENOSPC, Partial: true})
		waited := make(chan error, 1)
		go func() {
			_, err := g.Propose(t.Context(), 1, []byte("waits"))
			waited <- err
		}()
		time.Sleep(time.Minute)
		if _, err := g.Propose(t.Context(), 1, []byte("refused")); !errors.Is(err, proto.NoSpace) || len(waited) > 0 || g.Status().Full == nil {
			t.Fatalf("got %v with %+v", err, g.Status())
		}
		for seed := range uint64(5) {
			crashed, left := start(t, tiny(m.CrashClone(seed)))
			equal(t, left.list(t), []string{"first"})
			must(t, crashed.Close())
		}
		free()
		must(t, <-waited)
		propose(t, g, "last")
		equal(t, j.list(t), []string{"first", "waits", "last"})
		must(t, errors.Join(g.Status().Full, g.Close()))
	})
}

// notingFS notes which files were asked to stay in place while that still works.
type notingFS struct {
	disk.FS
	kept *sync.Map // by base name
}

type notingFile struct {
	disk.File
	keep func()
}

func (f notingFile) KeepInPlace() {
	if size, err := f.Size(); err == nil && size == 0 {
		f.keep()
	}
}

func (d notingFS) OpenFile(name string, flag int, perm fs.FileMode) (disk.File, error) {
	f, err := d.FS.OpenFile(name, flag, perm)
	if err != nil || flag&os.O_CREATE == 0 {
		return f, err
	}
	return notingFile{f, func() { d.kept.Store(strings.TrimSuffix(filepath.Base(name), temporary), true) }}, nil
}

// On btrfs the prepared space of a segment is a reserve only if it is overwritten in place.
func TestSegmentsAreKeptInPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, kept := disk.NewMem(), new(sync.Map)
		opts := tiny(m)
		opts.FS = notingFS{m, kept}
		g, _ := start(t, opts)
		for i := range 30 {
			propose(t, g, fmt.Sprintf("%01000d", i))
		}
		must(t, g.Close())
		entries, err := m.ReadDir(opts.Dir)
		must(t, err)
		segments := 0
		for _, e := range entries {
			if filepath.Ext(e.Name()) != filepath.Ext(segmentName(1)) {
				continue
			}
			segments++
			if _, ok := kept.Load(e.Name()); !ok {
				t.Errorf("%s may be copied on write", e.Name())
			}
		}
		if segments == 0 {
			t.Errorf("no segment among %v", entries)
		}
	})
}
