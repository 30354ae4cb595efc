package identity_test

import (
	"testing"
	"testing/synctest"
	"time"

	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/identity"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/superblock"
	"github.com/distrifs/distrifs/proto"
)

// A hung disk does not keep its chunkserver from joining a restarted master, or from placing new
// replicas elsewhere. When it responds again, it stores the newest epoch.
func TestHangingDiskDelaysNoRegistration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := disk.NewMem()
		s, _ := Spread(t, mem)
		goOn := Hang(mem, "/b/"+superblock.Name)
		m := s.Identity().Membership()
		began := time.Now()
		for range 2 {
			m = &identity.Membership{Cluster: m.Cluster, Node: m.Node, Layout: m.Layout, Epoch: m.Epoch + 1}
			Must(t, s.Identity().Join(m.Cluster, m.Node, uint64(m.Layout), m.Epoch))
		}
		if took := time.Since(began); took > 3*identity.SlowDiskWait {
			t.Errorf("to join two masters took %v", took)
		}
		Must(t, Write(s, Chunk(100), 1, 0, []byte("content"), true))
		close(goOn)
		synctest.Wait()
		for _, vol := range s.Volumes() {
			if vol.Superblock().Epoch != m.Epoch {
				t.Errorf("%s remembers epoch %d, not %d", vol.Path(), vol.Superblock().Epoch, m.Epoch)
			}
		}
	})
}

// A chunkserver whose disks all refuse writes still joins a restarted master, so that it can be
// read.
func TestJoinWithAllDisksFailed(t *testing.T) {
	mem := disk.NewMem()
	s, inB := Spread(t, mem)
	mem.Inject(disk.Fault{Op: disk.OpSync})
	for n := 1; n <= 20; n++ {
		_ = s.Sync(Chunk(n), 1) // fails, and that is noted
	}
	Must(t, s.Identity().Join(Cluster, 1, Capacity, 2))
	if len(inB) == 0 || s.Volumes()[0].Writable() == nil || s.Volumes()[1].Writable() == nil {
		t.Error("a disk works: this shows nothing")
	}
	WantKind(t, "an older master", s.Identity().AcceptEpoch(1), proto.OldEpoch)
	Must(t, s.Identity().AcceptEpoch(2))
}
