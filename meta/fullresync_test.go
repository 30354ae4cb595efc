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

func TestFullChainIsResyncedToItsShortestReplica(t *testing.T) {
	inCluster(t, 3, Config{}, func(c *cluster) {
		one := c.connect(&pb.Hello{})
		defer one.vanish()
		f := one.file("f")
		one.write(f)
		chain := c.chainOf(f.Chunk)
		for i, length := range []uint64{300, 200, 250} {
			chain[i].set(func() { chain[i].free = 0 })
			chain[i].hold(&pb.ReplicaState{Chunk: f.Chunk.Chunk, Version: 1, Length: length, Broken: i < 2}, true)
		}
		time.Sleep(100 * time.Millisecond)
		one.failFull(f, 1, chain[0].id, chain[1].id)
		for _, n := range chain {
			if held := n.replica(f.Chunk.Chunk); held.Version != 2 || held.Length != 200 {
				c.t.Errorf("chunkserver %d has %v after\n%s", n.id, held, c.take())
			}
		}
	})
}
