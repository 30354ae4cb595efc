package datadir_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/superblock"
	"github.com/distrifs/distrifs/proto"
)

func TestCopyOfARunningDirectoryIsDoubted(t *testing.T) {
	dir := t.TempDir()
	s := OpenJoined(t, DirOptions(disk.OS, dir))
	Must(t, Write(s, Chunk(1), 1, 0, []byte("old"), true))
	Must(t, s.Replicas().SyncIdle(0, 1))
	backup := CopyDir(t, dir)
	Must(t, Write(s, Chunk(1), 1, 0, []byte("new"), false))
	Must(t, s.Replicas().SyncIdle(0, 1))
	birth, err := disk.Birth(s.Volumes()[0].FS(), s.Volumes()[0].OriginPath())
	Must(t, err)
	if text, _ := os.ReadFile(dir + "/origin"); string(text) != fmt.Sprintf("distrifs origin 1 %d\n", birth) {
		t.Errorf("the format of the origin file has changed: %q", text)
	}
	Abandon(s)
	for range 2 {
		s = OpenJoined(t, DirOptions(disk.OS, backup))
		if state := s.Replicas().State(1); !state.Unclean || state.Complete {
			t.Errorf("the backup reports %v", state)
		}
		Must(t, s.Close())
	}
	for range 2 { // neither a crash nor a move after a clean stop is suspicious
		s = OpenJoined(t, DirOptions(disk.OS, dir))
		WantContent(t, s, 1, "new")
		Must(t, s.Close())
		dir = CopyDir(t, dir)
	}
	_, err = store.Open(DirOptions(disk.OS, dir, backup))
	WantKind(t, "a directory beside its copy", err, proto.InUse)
}

func TestDirectoryThatMissedAStartIsDoubted(t *testing.T) {
	mem := disk.NewMem()
	s, _ := Spread(t, mem)
	Must(t, s.Close())
	Must(t, OpenJoined(t, DirOptions(mem, "/a")).Close())
	for range 2 {
		s = OpenJoined(t, DirOptions(mem, "/a", "/b"))
		for _, r := range s.Replicas().All() {
			if st, path := s.Replicas().State(r.ID()), r.Locate().Volume.Path(); (st.Unclean && !st.Complete) != (path == "/b") {
				t.Errorf("chunk %v in %s: %v", r.ID(), path, st)
			}
		}
		Abandon(s)
	}
}

func TestLateDiskIsLeftUntouched(t *testing.T) {
	root := t.TempDir()
	late, path := filepath.Join(root, "disk"), filepath.Join(root, "data")
	Must(t, OpenJoined(t, DirOptions(disk.OS, late)).Close())
	before, err := os.ReadFile(filepath.Join(late, superblock.Name))
	Must(t, err)
	s := OpenJoined(t, DirOptions(disk.OS, path))
	Must(t, os.Rename(path, filepath.Join(root, "hidden")))
	Must(t, os.Rename(late, path))
	Must(t, s.Identity().Join(Cluster, 1, Capacity, 2))
	Must(t, Write(s, Chunk(1), 1, 0, []byte("x"), true))
	CheckPresence(s)
	if !s.Replicas().State(1).Failing {
		t.Error("the hidden replica is not to be copied elsewhere")
	}
	WantContent(t, s, 1, "x")
	Must(t, s.Close())
	after, err := os.ReadFile(filepath.Join(path, superblock.Name))
	Must(t, err)
	if chunks, _ := filepath.Glob(path + "/*/chunk-*"); !bytes.Equal(before, after) || len(chunks) > 0 {
		t.Errorf("the disk has chunks %v and superblock %s", chunks, after)
	}
}

func TestDataDirectoryIsPrivate(t *testing.T) {
	dir := t.TempDir()
	Must(t, os.Chmod(dir, 0o755))
	s := OpenJoined(t, DirOptions(disk.OS, dir))
	Must(t, Write(s, Chunk(1), 1, 0, []byte("x"), true))
	for _, name := range []string{dir, s.Replicas().Find(1).Locate().Path} {
		info, err := os.Stat(name)
		Must(t, err)
		if info.Mode()&0o077 != 0 {
			t.Errorf("%s: %v", name, info.Mode())
		}
	}
	Must(t, s.Close())
}
