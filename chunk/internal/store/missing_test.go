package store_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func openAsService(fsys disk.FS, dirs ...string) (*store.Store, error) {
	o := DirOptions(fsys, dirs...)
	o.AllowMissing, o.RequireFormatted = true, true
	return store.Open(o)
}

// The first disk fails or hangs from some step of the start on, and works again later.
func TestStartLeavesOutABadDiskAndTakesItBack(t *testing.T) {
	for _, fault := range []string{"fails", "hangs"} {
		for _, from := range []string{"/b/superblock", "/b/starts", "/b/superblock.tmp", "/b/80"} {
			t.Run(fault+from, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					mem := disk.NewMem()
					s, inB := Spread(t, mem)
					Must(t, s.Close())
					var broken atomic.Bool
					goOn := make(chan struct{})
					mem.SetHook(func(_ disk.Op, name string) error {
						broken.CompareAndSwap(false, name == from)
						switch {
						case !broken.Load() || !strings.HasPrefix(name, "/b"):
						case fault == "fails":
							return syscall.EIO
						default:
							<-goOn
						}
						return nil
					})
					s, err := openAsService(mem, "/b", "/a")
					Must(t, err)
					if d := s.Disks(); !d[0].Failed || d[1].Sick || s.Replicas().Count() != 20-len(inB) {
						t.Errorf("%d replicas on %v", s.Replicas().Count(), d)
					}
					mem.SetHook(nil)
					close(goOn)
					time.Sleep(time.Minute)
					_, err = s.AddDisk("/b")
					Must(t, err)
					WantHealthy(t, s)
					for _, r := range s.Replicas().BucketStates(0, 1) {
						if was := slices.Contains(inB, proto.ChunkID(r.Chunk)); r.Copied != was || r.Unclean != was {
							t.Errorf("was missing: %v; state %v", was, r)
						}
					}
					AcceptUnclean(t, s)
					for n := 1; n <= 20; n++ {
						WantContent(t, s, n, "content")
					}
					Must(t, s.Close())
				})
			})
		}
	}
}

func TestBareMountPointIsNeverWritten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := disk.NewMem()
		Must(t, OpenJoined(t, DirOptions(mem, "/a")).Close())
		unjoined, err := store.Open(DirOptions(mem, "/new"))
		Must(t, err)
		Must(t, unjoined.Close())
		Must(t, mem.Mkdir("/bare", 0o755))
		if _, err := openAsService(mem, "/bare", "/new"); !errors.Is(err, datadir.ErrUnformatted) {
			t.Errorf("a start without the server's identity: %v", err)
		}
		s, err := openAsService(mem, "/bare", "/a", "/bare/below")
		Must(t, err)
		if _, err := s.AddDisk("/bare"); !errors.Is(err, datadir.ErrUnformatted) {
			t.Errorf("adding it: %v", err)
		}
		Must(t, s.Identity().AcceptEpoch(5))
		s.SetRestoreMark(&pb.RestoreMark{Epoch: 5})
		Must(t, Write(s, Chunk(1), 1, 0, []byte("x"), true))
		Must(t, errors.Join(s.SyncWritten(), s.DeleteQuarantined(t.Context()), s.RemoveDisk(s.Volumes()[2], t.FailNow), s.Close()))
		if names, err := mem.ReadDir("/bare"); err != nil || len(names) > 0 {
			t.Errorf("the mount point holds %v: %v", names, err)
		}
	})
}

func TestHungDiskBlocksNothingElse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := disk.NewMem()
		s, inB := Spread(t, mem)
		a, b, set := s.Volumes()[0], s.Volumes()[1], s.Replicas()
		before := set.Digests(8)
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		go b.RunProbes(ctx)
		goOn := Hang(mem, "/b")
		go func() { _ = s.SetVersion(inB[0], 2, false) }() // holds the replica's lock
		synctest.Wait()
		if !slices.Equal(set.Digests(8), before) || len(set.BucketStates(0, 1)) != 20 || len(a.List(0)) != 20-len(inB) {
			t.Errorf("reported: %v", set.BucketStates(0, 1))
		}
		s.Identity().Advance() // until the hang is detected
		if state := set.State(inB[0]); !state.Slow || state.Version != 1 {
			t.Errorf("the locked replica: %v", state)
		}
		_, err := set.AcquireSlot(ctx, inB[0])
		WantKind(t, "a command", err, proto.Unavailable)
		WantKind(t, "a write", Write(s, Chunk(int(inB[0])), 1, 0, []byte("x"), false), proto.Unavailable)
		WantKind(t, "a sync", s.Sync(Chunk(int(inB[0])), 1), proto.Unavailable)
		s.Measure()
		set.Measure(ctx, 8)
		Must(t, errors.Join(a.SyncDue(), s.SyncWritten(), s.Identity().AcceptEpoch(2), s.Reclaim(ctx)))
		if synced := set.SyncListed(map[proto.ChunkID]proto.Version{inB[0]: 1, a.List(0)[0].Id: 1}); len(synced) != 1 {
			t.Errorf("synced: %v", synced)
		}
		Must(t, s.RemoveDisk(b, stop))
		if set.Count() != 20-len(inB)+1 || !set.State(inB[0]).Failing {
			t.Errorf("after the removal: %v", set.BucketStates(0, 1))
		}
		close(goOn)
		time.Sleep(time.Minute)
		if set.Count() != 20-len(inB) {
			t.Errorf("%d replicas are left", set.Count())
		}
		Must(t, s.Close())
	})
}

func TestStopGivesUpOnAHungDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := disk.NewMem()
		s, _ := Spread(t, mem)
		defer close(Hang(mem, "/b"))
		if err := s.Close(); !errors.Is(err, datadir.ErrHangs) {
			t.Errorf("close: %v", err)
		}
		s = OpenJoined(t, DirOptions(mem, "/a"))
		if !s.Volumes()[0].StoppedCleanly() {
			t.Error("the other disk was not stopped cleanly")
		}
		Must(t, s.Close())
	})
}

// A chunk of a removed disk is written again at the same version, and the disk returns: to the
// running server, or after a crash.
func TestRemovedDiskBringsNoOldDataBack(t *testing.T) {
	for _, crash := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			mem := disk.NewMem()
			s, inB := Spread(t, mem)
			Must(t, s.SyncWritten())
			b := s.Volumes()[1]
			WantKind(t, "the fault", b.Failed("write", "", syscall.EIO), proto.IO)
			Must(t, s.RemoveDisk(b, func() {}))
			synctest.Wait()
			Must(t, Write(s, Chunk(int(inB[0])), 1, 0, []byte("changed"), true))
			if crash {
				Abandon(s)
				s = OpenJoined(t, DirOptions(mem, "/b", "/a"))
			} else {
				_, err := s.AddDisk("/b")
				Must(t, err)
			}
			WantContent(t, AcceptUnclean(t, s), int(inB[0]), "changed")
			WantContent(t, s, int(inB[1]), "content")
			Must(t, s.Close())
		})
	}
}
