package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto/pb"
)

// G1: any chunkserver that has the newest backup brings back all files, also after power cuts.
func TestRestoreFromAChunkserver(t *testing.T) {
	for i := range uint64(testsize.Seeds(t, 1, *restoresFlag)) {
		seed := max(*seedFlag, 1) + i
		t.Run(fmt.Sprint(seed), func(t *testing.T) { stage(t, func(s *scene) { newDisaster(s, seed).runWithoutBackup() }) })
	}
}

func (d *disaster) runWithoutBackup() {
	for range 3 {
		d.visit(func(m *mount) { d.files = append(d.files, d.create(m), d.create(m)) })
		d.cutPower(d.c.chunks)
		d.awaitHealed(chunkServers)
	}
	status := d.await("backed up", func(s *pb.StatusReply) bool { return s.StoredBackup.Current && len(s.StoredBackup.Nodes) == 3 })
	holder := status.Nodes[oneOf(d.random, status.StoredBackup.Nodes...)-1]
	for _, m := range d.c.chunks {
		if address(m.name) == holder.Address {
			d.source = m.copyDisk(d.random.Uint64())
		}
	}
	d.must(d.source.Rename("/disk", "/source"))
	d.must(d.source.SyncDir("/"))
	d.restore()
	time.Sleep(time.Second)
	d.finishRestore(0)
	d.awaitHealed(chunkServers)
	d.check(nil)
}
