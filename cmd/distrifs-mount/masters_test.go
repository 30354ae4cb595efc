package main

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"
)

func TestCacheOfMastersKeepsTheRecentMountPoints(t *testing.T) {
	dir := t.TempDir()
	for age, name := range []string{"new", "older", "old", "used"} {
		file := filepath.Join(dir, name)
		if err := errors.Join(os.WriteFile(file, nil, 0o600), os.Chtimes(file, time.Time{}, time.Unix(int64(1000-age), 0))); err != nil {
			t.Fatal(err)
		}
	}
	keepRecent(filepath.Join(dir, "used"), 2)
	if left, err := fs.Glob(os.DirFS(dir), "*"); err != nil || !slices.Equal(left, []string{"new", "used"}) {
		t.Errorf("left: %v, %v", left, err)
	}
}
