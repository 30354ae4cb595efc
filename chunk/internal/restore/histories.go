package restore

import (
	"golang.org/x/sync/errgroup"

	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/internal/changes"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// footerReaders keeps all disks busy, and lets each order its seeks.
const footerReaders = 32

// addHistories states when the replicas and the described shards of a page last changed. One on a
// failed disk has no history; the master asks again if the disk returns.
func (c *Reconciler) addHistories(page *pb.Inventory, aside map[proto.ChunkID]replica.Quarantined) error {
	var group errgroup.Group
	group.SetLimit(footerReaders)
	read := func(id proto.ChunkID, into *[]byte) {
		group.Go(func() (err error) {
			q, ok := aside[id]
			if !ok {
				if q.History, err = c.replicas.Find(id).History(); datadir.IsShortage(err) {
					return err
				}
			}
			if q.History != (changes.History{}) {
				*into = q.History.Append(nil)
			}
			return nil
		})
	}
	for _, r := range page.Replicas {
		if !proto.Version(r.Version).OfShard() {
			read(proto.ChunkID(r.Chunk), &r.History)
		}
	}
	for _, s := range page.Shards {
		read(proto.ChunkID(s.Chunk), &s.History)
	}
	return group.Wait()
}
