package disk

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

func TestPinnedDirectoryIgnoresItsReplacement(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	must(t, os.Mkdir(dir, 0o755))
	fsys, release, err := Pin(OS, dir+"/")
	must(t, err)
	if Displaced(fsys) {
		t.Error("displaced from the start")
	}
	must(t, os.Rename(dir, dir+".old"))
	must(t, os.Mkdir(dir, 0o755))
	if !Displaced(fsys) {
		t.Error("the replacement went unnoticed")
	}
	must(t, fsys.MkdirAll(dir+"/a/b", PrivateDir))
	must(t, fsys.Remove(dir+"/a/b"))
	must(t, ReplaceFile(fsys, dir+"/a/file", []byte("x"), PrivateFile))
	if entries, err := os.ReadDir(dir); err != nil || len(entries) != 0 {
		t.Errorf("the replacement holds %v, %v", entries, err)
	}
	if entries, err := fsys.ReadDir(dir + "/a"); err != nil || len(entries) != 1 {
		t.Errorf("the pinned directory holds %v, %v", entries, err)
	}
	if _, err := fsys.Stat(dir + ".old"); !errors.Is(err, syscall.EXDEV) {
		t.Errorf("a name outside: %v", err)
	}
	must(t, release.Close())
	if err := fsys.Remove(dir + "/a/file"); err == nil {
		t.Error("usable after its release")
	}
}

func TestSyncfsIsTrustedFromLinux517(t *testing.T) {
	for release, want := range map[string]bool{
		"4.19.0": false, "5.8.0": false, "5.15.0-91-generic": false, "5.16.20": false, "": false,
		"5.17.0": true, "6.1.0-18-amd64": true,
	} {
		if got := syncfsReportsErrors(release); got != want {
			t.Errorf("%q: %v", release, got)
		}
	}
}
