package replica_test

import (
	"context"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// hungStore is a store whose disk /b can hang.
type hungStore struct {
	*testing.T
	*store.Store
	mem  *disk.Mem
	b    *replica.Volume
	id   proto.ChunkID // of a replica in /b, with version 1
	goOn chan struct{}
}

func withHungStore(t *testing.T, test func(h *hungStore)) {
	synctest.Test(t, func(t *testing.T) {
		mem := disk.NewMem()
		s, inB := Spread(t, mem)
		h := &hungStore{T: t, Store: s, mem: mem, b: s.Volumes()[1], id: inB[0]}
		go h.b.RunProbes(t.Context())
		test(h)
	})
}

// hang starts calls that get stuck, and waits until the hang is noticed.
func (h *hungStore) hang(calls ...func()) {
	h.goOn = Hang(h.mem, "/b/")
	for _, call := range calls {
		go call()
	}
	time.Sleep(3 * datadir.HangLimit)
}

func (h *hungStore) cure() {
	close(h.goOn)
	synctest.Wait()
}

func (h *hungStore) copy(v proto.Version, content string) error {
	h.Replicas().Displace(h.id, v)
	return h.Copy(h.Context(), h.id, v, func(_ context.Context, _ uint64, dst []byte, sums []uint32) (int, error) {
		copy(sums, SumsOf(0, []byte(content)))
		return copy(dst, content), nil
	})
}

// want settles, and then requires the chunk's only file to have this place, version and content.
func (h *hungStore) want(dir string, v proto.Version, content string) {
	h.Helper()
	RefreshAll(h.Store)
	CloseAll(h.Store)
	got, err := Read(h, h.Store, Chunk(int(h.id)), v, 0, len(content))
	if at := VolumeOf(h.Store, h.id).Path(); err != nil || string(got) != content || at != dir {
		h.Errorf("read %q, %v from %s", got, err, at)
	}
	var count int64
	for _, vol := range h.Volumes() {
		count += vol.Count()
		if _, err := h.mem.Stat(vol.ChunkPath(h.id, Chunk(int(h.id)))); os.IsNotExist(err) == (vol.Path() == dir) {
			h.Errorf("the file in %s: %v", vol.Path(), err)
		}
	}
	if count != int64(h.Replicas().Count()) {
		h.Errorf("the volumes count %d replicas of %d", count, h.Replicas().Count())
	}
}

func TestCopyDisplacesAStuckReplica(t *testing.T) {
	for name, stuck := range map[string]func(h *hungStore){
		"idle":    func(*hungStore) {},
		"written": func(h *hungStore) { _ = Write(h.Store, Chunk(int(h.id)), 1, 0, []byte("late"), false) },
		"deleted": func(h *hungStore) { _ = h.Replicas().Delete(h.id, 1) },
	} {
		t.Run(name, func(t *testing.T) {
			withHungStore(t, func(h *hungStore) {
				h.hang(func() { stuck(h) })
				Must(h, h.copy(2, "copied"))
				if st := h.Replicas().State(h.id); st.Version != 2 || st.Failing {
					h.Errorf("reported as %v", st)
				}
				h.cure()
				h.want("/a", 2, "copied")
			})
		})
	}
}

// The creation fails when the disk responds. It must not go on to the disk that has the copy.
func TestCopyDisplacesAStuckCreation(t *testing.T) {
	withHungStore(t, func(h *hungStore) {
		goOn := make(chan struct{})
		h.mem.SetHook(func(op disk.Op, name string) error {
			if !strings.HasPrefix(name, "/b/") {
				return nil
			}
			if <-goOn; op == disk.OpWrite && strings.Contains(name, "chunk-") {
				return os.ErrInvalid
			}
			return nil
		})
		for h.goOn, h.id = goOn, 100; ; h.id++ {
			go Write(h.Store, Chunk(int(h.id)), 1, 0, []byte("late"), true)
			if synctest.Wait(); h.Replicas().VolumeOf(h.id) == h.b {
				break
			}
		}
		time.Sleep(3 * datadir.HangLimit)
		Must(h, h.copy(2, "copied"))
		h.cure()
		h.want("/a", 2, "copied")
	})
}

func TestDisplacedReplicaReturnsIfNothingSupersedesIt(t *testing.T) {
	withHungStore(t, func(h *hungStore) {
		Must(h, Write(h.Store, Chunk(int(h.id)), 1, 0, []byte("last copy"), false))
		h.hang()
		if h.Replicas().Displace(h.id, 1); h.Replicas().State(h.id) == nil {
			h.Error("displaced for a copy that is no newer")
		}
		if h.Replicas().Displace(h.id, 2); h.Replicas().State(h.id) != nil {
			h.Error("not displaced")
		}
		h.cure()
		h.want("/b", 1, "last copy")
	})
}

// Settling would delete the copy with the displaced file.
func TestCopyDoesNotTakeTheNameOfADisplacedReplica(t *testing.T) {
	withHungStore(t, func(h *hungStore) {
		h.hang()
		h.Replicas().Displace(h.id, 2)
		h.cure()
		MakeSlow(h, h.Volumes()[0])
		WantKind(h.T, "a copy to the same disk", h.copy(2, "copied"), proto.Unavailable)
		RefreshAll(h.Store)
		Must(h, h.copy(2, "copied"))
		h.want("/b", 2, "copied")
	})
}

// A move that was stuck on its source must not overwrite the copy with the old version.
func TestStuckMoveDoesNotReplaceTheCopy(t *testing.T) {
	withHungStore(t, func(h *hungStore) {
		h.hang(func() { _, _ = h.Replicas().Move(h.Context(), h.id, h.b, h.Volumes()[0]) })
		Must(h, h.copy(2, "copied"))
		h.cure()
		h.want("/a", 2, "copied")
	})
}
