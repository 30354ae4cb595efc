package store_test

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/chunk/internal/scrub"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/superblock"
	"github.com/distrifs/distrifs/proto"
)

// The replicas of a disk that has disappeared leave service, and the master is told at once. The
// other directory continues and gets the new replicas.
func TestDiskIsGone(t *testing.T) {
	mem := disk.NewMem()
	s := OpenJoined(t, DirOptions(mem, "/a", "/b"))
	var there, gone []proto.ChunkID
	for n := 1; n <= 20; n++ {
		Must(t, Write(s, Chunk(n), 1, 0, []byte("content"), true))
		if VolumeOf(s, proto.ChunkID(n)).Path() == "/b" {
			gone = append(gone, proto.ChunkID(n))
		} else {
			there = append(there, proto.ChunkID(n))
		}
	}
	if len(there) == 0 || len(gone) == 0 {
		t.Fatalf("%d and %d: this shows nothing", len(there), len(gone))
	}
	s.Replicas().Changes().Take(100)
	repaired := mem.Inject(disk.Fault{Op: disk.OpStat, Path: "/b/" + superblock.Name, Err: syscall.EIO, Times: 1})
	CheckPresence(s) // a single check may have failed for another reason
	CheckPresence(s)
	repaired()
	if len(CorruptChunks(s)) != 0 {
		t.Errorf("lost after one look: %v", CorruptChunks(s))
	}
	mem.Inject(disk.Fault{Op: disk.OpStat, Path: "/b/" + superblock.Name, Err: syscall.ENOENT})
	for range 5 {
		CheckPresence(s)
	}
	if got := CorruptChunks(s); !slices.Equal(got, gone) {
		t.Errorf("reported %v, on the disk are %v", got, gone)
	}
	if ids, _ := s.Replicas().Changes().Take(100); !slices.Equal(ids, gone) || len(s.Replicas().Changes().Woken()) != 1 {
		t.Errorf("told with the next heartbeat: %v", ids)
	}
	if a, b := s.Volumes()[0].Status(), s.Volumes()[1].Status(); a.Fault != "" || b.Fault == "" || b.FreeBytes != 0 {
		t.Errorf("status %v, %v", a, b)
	}
	for _, id := range there {
		Must(t, Write(s, Chunk(int(id)), 1, 0, []byte("x"), false))
	}
	// Nothing is written to the empty mount point that has taken its place.
	Must(t, mem.Remove("/b/"+superblock.Name))
	Must(t, s.Identity().AcceptEpoch(9))
	stopped, stop := context.WithCancel(t.Context())
	stop()
	scrub.Run(stopped, s, s.Volumes()[1], time.Hour) // saves its progress
	Must(t, s.HandleRollback(s.Identity().Incarnation()))
	for _, name := range []string{superblock.Name, datadir.ScrubName} {
		if _, err := disk.ReadFile(mem, "/b/"+name, superblock.Limit); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s: %v", name, err)
		}
	}
	for n := 21; n <= 30; n++ {
		Must(t, Write(s, Chunk(n), 1, 0, []byte("new"), true))
		if path := VolumeOf(s, proto.ChunkID(n)).Path(); path != "/a" {
			t.Errorf("a new replica went to %s", path)
		}
	}
}

// After a disk is replaced, the chunkserver starts with an empty directory in its place. It keeps
// its identity and the other directories' replicas, and fills the new one.
func TestDiskIsReplaced(t *testing.T) {
	mem := disk.NewMem()
	s := OpenJoined(t, DirOptions(mem, "/a", "/b"))
	for n := 1; n <= 20; n++ {
		Must(t, Write(s, Chunk(n), 1, 0, []byte("content"), true))
	}
	kept := len(s.Volumes()[0].List(0))
	instance := s.Identity().Instance()
	Must(t, s.Close())

	s, err := store.Open(DirOptions(mem, "/a", "/new"))
	Must(t, err)
	if m := s.Identity().Membership(); s.Identity().Instance() != instance || m == nil || m.Cluster != Cluster || m.Node != 1 {
		t.Errorf("it is %v, %+v", s.Identity().Instance(), m)
	}
	if s.Replicas().Count() != kept || kept == 0 || kept == 20 {
		t.Errorf("%d replicas of %d are known", s.Replicas().Count(), kept)
	}
	for n := 31; n <= 50; n++ {
		Must(t, Write(s, Chunk(n), 1, 0, []byte("new"), true))
	}
	if len(s.Volumes()[1].List(0)) == 0 {
		t.Error("the new disk gets nothing")
	}
	Must(t, s.Close())
	if _, err := mem.Stat(filepath.Join("/new", superblock.Name)); err != nil {
		t.Error(err)
	}
}

func TestFailedDiskLeavesService(t *testing.T) {
	mem := disk.NewMem()
	s := OpenJoined(t, DirOptions(mem, "/a", "/b"))
	for n := range 10 {
		Must(t, Write(s, Chunk(n), 1, 0, []byte("x"), true))
	}
	mem.Inject(disk.Fault{Op: disk.OpWrite, Path: "/a/*/chunk-*"})
	for n := range 10 {
		in := VolumeOf(s, proto.ChunkID(n)).Path()
		err := Write(s, Chunk(n), 1, 0, []byte("y"), false)
		if want := map[string]proto.Kind{"/a": proto.IO, "/b": proto.OK}[in]; proto.KindOf(err) != want {
			t.Errorf("write in %s: %v", in, err)
		}
	}
	for n := 10; n < 20; n++ {
		Must(t, Write(s, Chunk(n), 1, 0, []byte("x"), true))
		if in := VolumeOf(s, proto.ChunkID(n)).Path(); in != "/b" {
			t.Errorf("new replica in %s", in)
		}
	}
	for n := range 20 { // reads go on
		if got, err := Read(t, s, Chunk(n), 1, 0, 1); err != nil || string(got) != "x" && string(got) != "y" {
			t.Errorf("read: %q, %v", got, err)
		}
	}
	disks := s.Disks()
	if disks[0].Fault == "" || disks[1].Fault != "" {
		t.Errorf("reported: %v", disks)
	}
}
