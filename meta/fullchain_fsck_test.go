package meta

import (
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/proto/pb"
)

func TestFsckOnFullDisks(t *testing.T) {
	for want, replica := range map[string]*pb.ReplicaState{
		"3 of 3 replicas have every acknowledged byte":       {Version: 1, Broken: true},
		"2 of 3 replicas are good: no chunkserver has space": {Version: 1, Corrupt: true},
	} {
		inCluster(t, 3, Config{RepairEvery: time.Hour}, func(c *cluster) {
			one := c.connect(&pb.Hello{})
			defer one.vanish()
			f := one.file("f")
			one.write(f)
			for _, n := range c.nodes {
				n.set(func() { n.free = 0 })
			}
			time.Sleep(5 * time.Second)
			one.write(f) // repair leaves a chunk in use alone
			replica.Chunk = f.Chunk.Chunk
			c.nodes[0].hold(replica, true)
			time.Sleep(100 * time.Millisecond)
			if lines, _ := c.fsck(false); len(lines) != 1 || !strings.Contains(lines[0], want) {
				c.t.Errorf("fsck says %q, want %q", lines, want)
			}
		})
	}
}
