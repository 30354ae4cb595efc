package meta

import (
	"slices"
	"testing"
	"time"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func (one *client) closeAndUnlink(f *pb.CreateReply, name string) {
	t := one.c.t
	t.Helper()
	if _, err := one.api().Unlink(t.Context(), &pb.UnlinkRequest{Caller: one.changes(), Parent: 1, Name: []byte(name)}); err != nil {
		t.Fatal(err)
	}
	must[*pb.ReleaseReply](t)(one.api().Release(t.Context(), &pb.ReleaseRequest{
		Caller: one.changes(), Closed: []*pb.OpenCount{{Inode: f.Attr.Inode, Count: 1}},
	}))
}

// NoSpace takes no (fake) time on a full cluster, and is not the answer after an unlink.
func TestRequestsWaitForDeletedSpace(t *testing.T) {
	for name, request := range map[string]func(*client, uint64) error{
		"assign": func(one *client, ino uint64) error {
			_, err := one.api().AssignChunk(one.c.t.Context(), &pb.AssignChunkRequest{Caller: one.asks(), Inode: ino, First: 1, Count: 1})
			return err
		},
		"fallocate": func(one *client, ino uint64) error {
			return one.allocate(&pb.FallocateRequest{Caller: one.changes(), Inode: ino, Length: 2 * one.size})
		},
	} {
		t.Run(name, func(t *testing.T) {
			onHosts(t, "abc", func(c *cluster, one *client) {
				ino, victim := one.files(39)[0].Attr.Inode, one.file("victim")
				one.write(victim)
				began := time.Now()
				if wantKind(c.t, request(one, ino), proto.NoSpace); time.Since(began) > 0 {
					c.t.Errorf("NoSpace took %v", time.Since(began))
				}
				one.closeAndUnlink(victim, "victim")
				wantKind(c.t, request(one, ino), proto.OK)
			})
		})
	}
}

func (one *client) reportFull(f *pb.CreateReply) error {
	l := one.locate(f)
	_, err := one.api().ReportChainFailure(one.c.t.Context(), &pb.ReportChainFailureRequest{
		Caller: one.asks(), Inode: f.Attr.Inode, Chunk: l.Chunk, Version: l.Version, Failed: []uint32{l.Chain[0].Node}, Full: true,
	})
	return err
}

// Disks under a quota refuse writes although they report free space.
func TestFullChainIsRetriedOnce(t *testing.T) {
	onHosts(t, "ab", func(c *cluster, one *client) {
		f, victim := one.files(1)[0], one.file("victim")
		one.write(victim)
		one.closeAndUnlink(victim, "victim")
		wantKind(c.t, one.reportFull(f), proto.OK)
		wantKind(c.t, one.reportFull(f), proto.NoSpace)
	})
}

func TestFullMemberIsNotReplacedByOneTooSmall(t *testing.T) {
	inCluster(t, 2, Config{}, func(c *cluster) {
		one := c.connect(&pb.Hello{})
		defer one.vanish()
		f := one.files(1)[0]
		for _, n := range c.nodes {
			n.hold(&pb.ReplicaState{Chunk: f.Chunk.Chunk, Version: 1, Length: 30 << 20}, true)
		}
		n := c.addNode()
		n.set(func() { n.free = 20 << 20 })
		n.restart()
		if wantKind(c.t, one.reportFull(f), proto.NoSpace); show(one.locate(f)) != "2: 1 2" {
			c.t.Errorf("the chain became %s", show(one.locate(f)))
		}
	})
}

// No member has reported yet that it refuses version 1, and the chain gets a new version all the same.
const resyncAndRefuse = `
	master -> 1: set version 1 = ok
	master -> 2: set version 1 = ok
	master -> 3: set version 1 = ok

	master -> 2: set version 2 = ok

	master -> 1: copy version 2 from [2] = ok
	master -> 3: copy version 2 from [2] = ok

	client <- no space left`

// A chain without room is not given up for lack of space while somebody who may have some is about to come back.
func TestAFullChainWaitsForOthers(t *testing.T) {
	inCluster(t, 4, Config{}, func(c *cluster) {
		one := c.connect(&pb.Hello{})
		defer one.vanish()
		f := one.file("f")
		one.write(f)
		chain := c.chainOf(f.Chunk)
		for _, n := range c.nodes {
			if !slices.Contains(chain, n) {
				n.kill()
			}
		}
		time.Sleep(time.Second)
		one.failFull(f, 1, chain[1].id, chain[2].id)
		time.Sleep(time.Hour)
		one.failFull(f, 1, chain[1].id, chain[2].id)
		story(c.t, c.take(), "client <- too few replicas\n"+resyncAndRefuse)
	})
}
