package wal

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/distrifs/distrifs/internal/disk"
)

func TestLogIsPrivate(t *testing.T) {
	opts := Options{Dir: t.TempDir()}
	for range 2 { // the second start finds files that all may read
		g, _ := start(t, opts)
		propose(t, g, "secret")
		must(t, g.Close())
		names, err := filepath.Glob(opts.Dir + "/*")
		must(t, err)
		for _, name := range names {
			info, err := os.Stat(name)
			must(t, err)
			if info.Mode() != disk.PrivateFile {
				t.Errorf("%s: %v", name, info.Mode())
			}
			must(t, os.Chmod(name, 0o644))
		}
	}
}

func TestLogLeavesALateDiskUntouched(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "master")
	g, _ := start(t, Options{Dir: dir})
	must(t, os.Rename(dir, dir+".hidden"))
	must(t, os.Mkdir(dir, 0o700))
	propose(t, g, "entry")
	must(t, g.Close())
	if entries, err := os.ReadDir(dir); err != nil || len(entries) > 0 {
		t.Errorf("the disk holds %v, %v", entries, err)
	}
}

func TestLogOutlastsAShortageOfMemory(t *testing.T) {
	for _, op := range []disk.Op{disk.OpWrite, disk.OpRename} {
		synctest.Test(t, func(t *testing.T) {
			m := disk.NewMem()
			g, _ := start(t, tiny(m))
			m.Inject(disk.Fault{Op: op, Path: "master-*", Err: syscall.ENOMEM, Times: 5})
			propose(t, g, "small")
			for i := range 10 {
				propose(t, g, fmt.Sprintf("%01000d", i))
			}
			must(t, g.Close())
		})
	}
}
