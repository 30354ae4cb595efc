package repair

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/gc"
	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/internal/nodetest"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store/storetest"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// trashOnFour fills chunkserver 4, which has only the space that the trash has freed.
type trashOnFour struct {
	*gc.Collector
	c    *nodetest.Cluster
	size uint64
}

func (f trashOnFour) Drain(context.Context) bool {
	f.c.SetDisks(4, &pb.DiskStatus{TotalBytes: 1 << 30, FreeBytes: 2 * (f.size - f.TrashBytes())})
	return true
}

func TestTheTrashGivesWayToRepair(t *testing.T) {
	const mib = 1 << 20
	for name, test := range map[string]struct {
		lost, left uint64
		reboot     bool
	}{
		"it can free enough":          {lost: 2 * mib, left: mib},
		"it cannot":                   {lost: 4 * mib, left: 3 * mib},
		"another chunkserver is down": {lost: 2 * mib, left: 3 * mib, reboot: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := nodetest.New(t, 5)
			trash := trashOnFour{fillTrash(t, c, 3, mib), c, 3 * mib}
			live := c.AddChunk(test.lost, 1, 2, 3).ID
			trash.Drain(t.Context())
			c.SetDisks(5, &pb.DiskStatus{TotalBytes: 1 << 30})
			s := newScheduler(c, never)
			s.cfg.Trash, s.cfg.ScanEvery = trash, 20*time.Second
			c.Tasks.Go(s.Run)
			c.Kill(1)
			time.Sleep(health.GoneAfter - time.Minute)
			if left := trash.TrashBytes(); left != trash.size {
				t.Errorf("%s: a short outage has left %d bytes", name, left)
			}
			if test.reboot {
				c.Kill(5)
			}
			time.Sleep(5 * time.Minute)
			left, repaired := trash.TrashBytes(), c.Nodes.Good(c.Chunk(live)) == 3
			if left != test.left || repaired != (left < trash.size) {
				t.Errorf("%s: %d bytes are left, want %d; repaired: %v", name, left, test.left, repaired)
			}
		})
	}
}

// Each step of the trash makes room for a copy, so for a moment no chunk waits for space.
func TestRepairWaitsForTheTrashOnlyOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const files, total = 4, 1 << 40
		c := nodetest.NewWithReserves(t, 4)
		size := c.Store.Config().ChunkSize
		trash := fillTrash(t, c, 3*files, size)
		var live []proto.ChunkID
		report := func() { // chunkserver 4 has its reserve, and what the trash has freed
			free := min(total/10, 1024*size) + size/2 + 3*files*size - trash.TrashBytes()
			for _, id := range live {
				if c.Replica(4, id) != nil {
					free -= size
				}
			}
			c.SetDisks(4, &pb.DiskStatus{TotalBytes: total, FreeBytes: free})
		}
		pass := func(d time.Duration) {
			for range d / time.Second {
				report()
				time.Sleep(time.Second)
			}
		}
		s := newScheduler(c, never)
		s.cfg.Trash, s.cfg.ScanEvery = slowDrain{trash}, 20*time.Second
		report()
		c.Tasks.Go(s.Run)
		c.Kill(1)
		for shortage := range 2 { // the second has an hour of its own
			for range files {
				live = append(live, c.AddChunk(size, 2, 3).ID)
			}
			before := trash.TrashBytes()
			if pass(health.GoneAfter - time.Minute); trash.TrashBytes() != before {
				t.Fatalf("shortage %d: the trash gave way within the hour", shortage)
			}
			pass(10 * time.Minute)
			for _, id := range live {
				if good := c.Nodes.Good(c.Chunk(id)); good != 3 {
					t.Fatalf("shortage %d: chunk %v has %d replicas", shortage, id, good)
				}
			}
			if dropped := (before - trash.TrashBytes()) / size; dropped != files {
				t.Errorf("shortage %d: %d files were dropped for %d copies", shortage, dropped, files)
			}
		}
	})
}

// slowDrain waits for the next report of free space.
type slowDrain struct{ *gc.Collector }

func (slowDrain) Drain(ctx context.Context) bool { return syncx.Sleep(ctx, 2*time.Second) == nil }

// fillTrash removes the cluster's first files, which are on chunkservers 2 to 4.
func fillTrash(t *testing.T, c *nodetest.Cluster, files int, size uint64) *gc.Collector {
	storetest.Apply(t, c.Store, &state.SetTrash{TrashSetting: state.TrashSetting{Keep: 24 * time.Hour}})
	for i := range files {
		ino := c.AddChunk(size, 2, 3, 4).Inode
		storetest.Apply(t, c.Store, &state.Unlink{Parent: proto.RootInode, Name: fmt.Append(nil, "f", i+1)})
		storetest.Apply(t, c.Store, &state.Reap{Inodes: []proto.InodeID{ino}})
	}
	return gc.New(gc.Config{Store: c.Store, Nodes: c.Nodes, Log: c.Log, UpdateCapacity: func() (none registry.Capacity) { return }})
}
