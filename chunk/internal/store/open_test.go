package store_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/internal/chunkdir"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/superblock"
	"github.com/distrifs/distrifs/proto"
)

// L15: a directory that does not belong here is refused with a one-line error, and no directory is
// changed.
func TestFoldersRefused(t *testing.T) {
	for _, c := range []struct {
		name    string
		prepare func(t *testing.T, mem *disk.Mem)
		dirs    []string
		want    proto.Kind
		says    string
	}{
		{"none", nil, nil, proto.Invalid, "none given"},
		{"twice", nil, []string{"/a", "/a/"}, proto.Invalid, "given twice"},
		{"in use", func(t *testing.T, mem *disk.Mem) {
			s := OpenJoined(t, DirOptions(mem, "/a"))
			t.Cleanup(func() { Abandon(s) })
		}, []string{"/b", "/a"}, proto.InUse, fmt.Sprint(os.Getpid())},
		{"other cluster", func(t *testing.T, mem *disk.Mem) {
			member(t, mem, "/a", Cluster, 1)
			member(t, mem, "/b", proto.ClusterID(uuid.New()), 1)
		}, []string{"/a", "/b"}, proto.WrongCluster, "run a separate chunkserver"},
		{"other node", func(t *testing.T, mem *disk.Mem) {
			member(t, mem, "/a", Cluster, 1)
			member(t, mem, "/b", Cluster, 2)
		}, []string{"/a", "/b"}, proto.InUse, "chunkserver 2"},
		{"newer format", func(t *testing.T, mem *disk.Mem) {
			member(t, mem, "/a", Cluster, 1)
			PutFile(t, mem, "/a/superblock", superblock.Prefix+"5\n")
		}, []string{"/a"}, proto.NewerFormat, "format 5"},
		{"damaged superblock", func(t *testing.T, mem *disk.Mem) {
			member(t, mem, "/a", Cluster, 1)
			Flip(t, mem, "/a/superblock", 60)
		}, []string{"/a"}, proto.Damaged, "checksum"},
		{"superblock lost", func(t *testing.T, mem *disk.Mem) {
			s := OpenJoined(t, DirOptions(mem, "/a"))
			Must(t, Write(s, Chunk(1), 1, 0, []byte("x"), true))
			Must(t, s.Close())
			Must(t, mem.Remove("/a/superblock"))
		}, []string{"/a"}, proto.Damaged, "restore the superblock"},
		{"somebody's folder", func(t *testing.T, mem *disk.Mem) {
			Must(t, mem.Mkdir("/a", 0o755))
			PutFile(t, mem, "/a/thesis.tex", "x")
		}, []string{"/a"}, proto.Invalid, "thesis.tex"},
		{"a file", func(t *testing.T, mem *disk.Mem) { PutFile(t, mem, "/a", "x") }, []string{"/a"}, proto.NotDir, ""},
		{"chunk of newer format", func(t *testing.T, mem *disk.Mem) {
			s := OpenJoined(t, DirOptions(mem, "/data"))
			Must(t, Write(s, Chunk(1), 1, 0, []byte("x"), true))
			Must(t, s.Close())
			page := FooterPage(chunkfile.Footer{Chunk: Chunk(1), Version: 1, Capacity: Capacity})
			page[8] = chunkfile.NewestFormat + 1
			Resum(page)
			f, err := mem.OpenFile(ChunkFile(1), os.O_RDWR, 0)
			Must(t, err)
			_, err = f.WriteAt(page, Capacity)
			Must(t, err)
		}, []string{"/data"}, proto.NewerFormat, ChunkFile(1)},
	} {
		t.Run(c.name, func(t *testing.T) {
			mem := disk.NewMem()
			if c.prepare != nil {
				c.prepare(t, mem)
			}
			before := superblocks(mem)
			s, err := store.Open(DirOptions(mem, c.dirs...))
			if err == nil {
				_ = s.Close()
				t.Fatal("accepted")
			}
			if proto.KindOf(err) != c.want || !strings.Contains(err.Error(), c.says) || strings.Contains(err.Error(), "\n") {
				t.Errorf("refused with %q (%v), want %v and %q", err, proto.KindOf(err), c.want, c.says)
			}
			if c.name != "chunk of newer format" && before != superblocks(mem) {
				t.Error("a superblock was changed")
			}
		})
	}
}

func superblocks(mem *disk.Mem) string {
	var all []string
	for _, dir := range []string{"/a", "/b"} {
		text, err := disk.ReadFile(mem, filepath.Join(dir, superblock.Name), superblock.Limit)
		all = append(all, string(text), fmt.Sprint(errors.Is(err, os.ErrNotExist)))
	}
	return strings.Join(all, "|")
}

func member(t *testing.T, mem *disk.Mem, dir string, cluster proto.ClusterID, node proto.NodeID) {
	t.Helper()
	s, err := store.Open(DirOptions(mem, dir))
	Must(t, err)
	Must(t, s.Identity().Join(cluster, node, Capacity, 1))
	Must(t, s.Close())
}

func TestSecondProcessIsRefused(t *testing.T) {
	dir := t.TempDir()
	s := OpenJoined(t, DirOptions(disk.OS, dir))
	_, err := store.Open(DirOptions(disk.OS, dir))
	WantKind(t, "second start", err, proto.InUse)
	Must(t, s.Close())
	s = OpenJoined(t, DirOptions(disk.OS, dir))
	Must(t, s.Close())
}

func TestDraftsOfTheLastProcessGo(t *testing.T) {
	mem := disk.NewMem()
	s := OpenJoined(t, DirOptions(mem, "/data"))
	Must(t, s.Close())
	PutFile(t, mem, s.Volumes()[0].TempPath(1, Chunk(1)), "half a chunk")
	if left := TempFiles(t, mem, "/data"); len(left) != 1 {
		t.Fatalf("drafts: %q", left)
	}
	synctest.Test(t, func(t *testing.T) {
		s := Reopen(t, mem)
		go s.Volumes()[0].RunUnlinks(t.Context(), s)
		synctest.Wait()
		if left := TempFiles(t, mem, "/data"); len(left) > 0 {
			t.Errorf("drafts are left: %q", left)
		}
		Must(t, s.Close())
	})
}

func TestTwoFilesOfOneChunk(t *testing.T) {
	mem := disk.NewMem()
	s := OpenJoined(t, DirOptions(mem, "/data", "/b"))
	for n := range 40 { // in both directories
		Must(t, Write(s, Chunk(n), 1, 0, []byte("old"), true))
	}
	var id proto.ChunkID
	for VolumeOf(s, id).Path() != "/b" {
		id++
	}
	name := chunkdir.ChunkPrefix + Chunk(int(id)).String()
	Must(t, s.Close())
	older, err := disk.ReadFile(mem, filepath.Join("/b", chunkdir.SubdirName(int(id)), name), 4<<20)
	Must(t, err)
	s, err = store.Open(DirOptions(mem, "/data", "/b"))
	Must(t, err)
	Must(t, s.SetVersion(id, 2, false))
	Must(t, s.Close())
	PutFile(t, mem, filepath.Join("/data", chunkdir.SubdirName(int(id)), name), string(older))
	s, err = store.Open(DirOptions(mem, "/data", "/b"))
	Must(t, err)
	if got, err := Read(t, s, Chunk(int(id)), 2, 0, 3); err != nil || string(got) != "old" {
		t.Errorf("%q, %v", got, err)
	}
	if kept, err := mem.ReadDir("/data/quarantine"); err != nil || len(kept) != 1 { // L2
		t.Errorf("quarantine: %v, %v", kept, err)
	}
	Must(t, s.Close())
}

// A new chunkserver may start long before its master.
func TestTasksRunBeforeTheServerHasJoined(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, err := store.Open(DirOptions(disk.NewMem(), "/a"))
		Must(t, err)
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		var tasks sync.WaitGroup
		for _, task := range s.VolumeTasks(ctx, s.Volumes()[0], 0) {
			tasks.Go(task)
		}
		tasks.Wait()
		WantHealthy(t, s)
		Must(t, s.Close())
	})
}
