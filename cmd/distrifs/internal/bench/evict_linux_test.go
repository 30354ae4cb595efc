package bench

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

func TestOnlyOwnFilesLeaveTheCache(t *testing.T) {
	own, other := t.TempDir(), t.TempDir()
	var fs unix.Statfs_t
	if err := unix.Statfs(own, &fs); err != nil || fs.Type == unix.TMPFS_MAGIC {
		t.Skipf("needs a filesystem on a disk: %v", err)
	}
	for _, dir := range []string{own, other} {
		if err := os.WriteFile(filepath.Join(dir, "f"), make([]byte, 100), 0o444); err != nil {
			t.Fatal(err)
		}
	}
	if err := dropCaches(t.Context(), own); err != nil {
		t.Fatal(err)
	}
	for dir, cached := range map[string]bool{own: false, other: true} {
		f, err := os.Open(filepath.Join(dir, "f"))
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		var stat unix.Cachestat_t
		if err := unix.Cachestat(uint(f.Fd()), &unix.CachestatRange{}, &stat, 0); err != nil {
			t.Skipf("cachestat: %v", err)
		}
		if (stat.Cache > 0) != cached {
			t.Errorf("%s has %d pages in the cache", f.Name(), stat.Cache)
		}
	}
}
