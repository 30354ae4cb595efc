package sim

import (
	"context"
	"fmt"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/proto/pb"
	equal "github.com/distrifs/distrifs/test/internal/replicas"
)

// compareReplicas compares the files on the chunkservers' disks, after all clients have written back.
func (c *cluster) compareReplicas() error {
	ctx := context.Background()
	var reader *mount
	blackout := c.mounts[0].lost
	for _, m := range c.mounts {
		if m.lost {
			continue
		}
		if reader == nil {
			reader = m
		}
		if err := m.client.Sync(ctx); err != nil {
			return fmt.Errorf("sync %s: %w", m.process.host, err)
		}
	}
	if err := c.drainSecondDisks(); err != nil {
		return err
	}
	conn, err := leader.Dial(c.group.addresses(nil), c.dialOptions("inspector")...)
	if err != nil {
		return err
	}
	defer conn.Close()
	totals, err := equal.Compare(ctx, equal.Cluster{
		Client: reader.client, Master: pb.NewMasterClient(conn), Disk: c.diskAt, Rot: c.flipped.Load(), Blackout: blackout,
	})
	c.history.add("replicated chunks compared", totals.Replicated)
	c.history.add("coded chunks compared", totals.Coded)
	if err != nil {
		return fmt.Errorf("compare the replicas: %w", err)
	}
	return nil
}

func (c *cluster) diskAt(at string) (disk.FS, string) {
	for _, m := range c.chunks {
		if address(m.name) == at {
			return m.view(nil).disk, "/disk"
		}
	}
	return nil, ""
}
