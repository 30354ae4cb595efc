package chunk

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

func copyOf(t *testing.T, dir string) string {
	t.Helper()
	to := filepath.Join(t.TempDir(), "copy")
	must(t, os.CopyFS(to, os.DirFS(dir)))
	return to
}

func TestCopyOfARunningDirectoryIsDoubted(t *testing.T) {
	dir := t.TempDir()
	s := openStore(t, testOptions(disk.OS, dir))
	must(t, write(s, testChunk(1), 1, 0, []byte("old"), true))
	must(t, s.settle(0, 1))
	backup := copyOf(t, dir)
	must(t, write(s, testChunk(1), 1, 0, []byte("new"), false))
	must(t, s.settle(0, 1))
	birth, err := disk.Birth(s.folders[0].fs, s.folders[0].originPath())
	must(t, err)
	if text, _ := os.ReadFile(dir + "/origin"); string(text) != fmt.Sprintf("distrifs origin 1 %d\n", birth) {
		t.Errorf("the format of the origin file has changed: %q", text)
	}
	s.abandon()
	for range 2 {
		s = openStore(t, testOptions(disk.OS, backup))
		if state := s.replicaState(1); !state.Unclean || state.Complete {
			t.Errorf("the backup reports %v", state)
		}
		must(t, s.Close())
	}
	for range 2 { // neither a crash nor a move after a clean stop is suspicious
		s = openStore(t, testOptions(disk.OS, dir))
		wantContent(t, s, 1, "new")
		must(t, s.Close())
		dir = copyOf(t, dir)
	}
	_, err = OpenStore(testOptions(disk.OS, dir, backup))
	wantKind(t, "a directory beside its copy", err, proto.InUse)
}

func TestDirectoryThatMissedAStartIsDoubted(t *testing.T) {
	mem := disk.NewMem()
	s, _ := spread(t, mem)
	must(t, s.Close())
	must(t, openStore(t, testOptions(mem, "/a")).Close())
	for range 2 {
		s = openStore(t, testOptions(mem, "/a", "/b"))
		for id, r := range s.index.all() {
			if r.gaps != (r.folder.path == "/b") {
				t.Errorf("chunk %v in %s: %v", id, r.folder.path, r.describe())
			}
		}
		s.abandon()
	}
}

func TestLateDiskIsLeftUntouched(t *testing.T) {
	root := t.TempDir()
	late, path := filepath.Join(root, "disk"), filepath.Join(root, "data")
	must(t, openStore(t, testOptions(disk.OS, late)).Close())
	before, err := os.ReadFile(filepath.Join(late, superblockName))
	must(t, err)
	s := openStore(t, testOptions(disk.OS, path))
	must(t, os.Rename(path, filepath.Join(root, "hidden")))
	must(t, os.Rename(late, path))
	must(t, s.join(testCluster, 1, testCapacity, 2))
	must(t, write(s, testChunk(1), 1, 0, []byte("x"), true))
	s.lookForFolders()
	if !s.replicaState(1).Failing {
		t.Error("the hidden replica is not to be copied elsewhere")
	}
	wantContent(t, s, 1, "x")
	must(t, s.Close())
	after, err := os.ReadFile(filepath.Join(path, superblockName))
	must(t, err)
	if chunks, _ := filepath.Glob(path + "/*/chunk-*"); !bytes.Equal(before, after) || len(chunks) > 0 {
		t.Errorf("the disk has chunks %v and superblock %s", chunks, after)
	}
}

func TestDataDirectoryIsPrivate(t *testing.T) {
	dir := t.TempDir()
	must(t, os.Chmod(dir, 0o755))
	s := openStore(t, testOptions(disk.OS, dir))
	must(t, write(s, testChunk(1), 1, 0, []byte("x"), true))
	for _, name := range []string{dir, s.find(1).path()} {
		info, err := os.Stat(name)
		must(t, err)
		if info.Mode()&0o077 != 0 {
			t.Errorf("%s: %v", name, info.Mode())
		}
	}
	must(t, s.Close())
}
