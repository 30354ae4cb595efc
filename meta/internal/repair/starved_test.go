package repair

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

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
			storetest.Apply(t, c.Store, &state.SetTrash{TrashSetting: state.TrashSetting{Keep: 24 * time.Hour}})
			for i := range 3 {
				ino := c.AddChunk(mib, 2, 3, 4).Inode
				storetest.Apply(t, c.Store, &state.Unlink{Parent: proto.RootInode, Name: fmt.Append(nil, "f", i+1)})
				storetest.Apply(t, c.Store, &state.Reap{Inodes: []proto.InodeID{ino}})
			}
			live := c.AddChunk(test.lost, 1, 2, 3).ID
			trash := trashOnFour{gc.New(gc.Config{
				Store: c.Store, Nodes: c.Nodes, Log: c.Log, UpdateCapacity: func() (none registry.Capacity) { return },
			}), c, 3 * mib}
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
