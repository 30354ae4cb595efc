package meta

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestRefusedCheckAfterAPowerCutIsNoLoss(t *testing.T) {
	const size = 100
	for name, test := range map[string]struct {
		refusedChecks, refusedSyncs int32
		onDisk, want                uint64
	}{
		"one replica refuses":  {1, 0, size, size},
		"all refuse at first":  {20, 0, size, size},
		"the sync is refused":  {0, 9, size, size},
		"a gap after refusals": {20, 0, size - 1, 0},
		"no replica ever says": {1 << 30, 0, size, 0},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, 0, Config{}, func(c *cluster) {
				var checks, syncs atomic.Int32
				for range 3 {
					n := c.newNode()
					n.refuse = func(command *pb.NodeCommand) proto.Kind {
						if command.GetCheckFilled() != nil && checks.Add(1) <= test.refusedChecks ||
							command.GetSync() != nil && checks.Load() > 0 && syncs.Add(1) <= test.refusedSyncs {
							return proto.WrongVersion
						}
						return proto.OK
					}
					c.nodes = append(c.nodes, n)
					n.restart()
				}
				one := c.connect(&pb.Hello{})
				defer one.vanish()
				f := one.file("f")
				for _, n := range c.nodes {
					n.hold(&pb.ReplicaState{Chunk: f.Chunk.Chunk, Version: f.Chunk.Version, Length: size}, true)
				}
				must[*pb.AttrReply](c.t)(one.api().Commit(c.t.Context(), &pb.CommitRequest{
					Caller: one.changes(), Inode: f.Attr.Inode, Size: size, Chunks: []uint64{f.Chunk.Chunk}, Sync: &pb.CommitSync{Unsynced: true},
				}))

				for _, n := range c.nodes {
					n.kill()
					n.hold(&pb.ReplicaState{Chunk: f.Chunk.Chunk, Version: n.has(f.Chunk.Chunk), Length: test.onDisk, Unclean: true}, false)
				}
				for _, n := range c.nodes {
					n.start()
				}
				time.Sleep(time.Minute)

				reply := must[*pb.AttrReply](c.t)(one.api().GetAttr(c.t.Context(), &pb.GetAttrRequest{Caller: one.asks(), Inode: f.Attr.Inode}))
				if reply.Attr.Size != test.want || checks.Load() == 0 {
					c.t.Errorf("size %d after %d checks, want %d:\n%s", reply.Attr.Size, checks.Load(), test.want, c.take())
				}
			})
		})
	}
}

func TestTornReflinkIsDamageOnlyIfItWasSynced(t *testing.T) {
	for name, unsynced := range map[string]bool{"synced": false, "unsynced": true} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, 0, Config{}, func(c *cluster) {
				for range 3 {
					n := c.newNode()
					c.nodes = append(c.nodes, n)
					n.restart()
				}
				one := c.connect(&pb.Hello{})
				defer one.vanish()
				f := one.file("f")
				for _, n := range c.nodes {
					n.hold(&pb.ReplicaState{Chunk: f.Chunk.Chunk, Version: f.Chunk.Version, Length: 100}, true)
				}
				must[*pb.AttrReply](c.t)(one.api().Commit(c.t.Context(), &pb.CommitRequest{
					Caller: one.changes(), Inode: f.Attr.Inode, Size: 100, Chunks: []uint64{f.Chunk.Chunk}, Sync: &pb.CommitSync{Unsynced: unsynced},
				}))
				must[*pb.CopyRangeReply](c.t)(one.copyRange(f, one.file("copy")))

				for _, n := range c.nodes {
					n.kill()
					n.set(func() { n.lostPower = true })
					n.hold(&pb.ReplicaState{Chunk: f.Chunk.Chunk, Version: n.has(f.Chunk.Chunk), Corrupt: true}, false)
				}
				for _, n := range c.nodes {
					n.start()
				}
				time.Sleep(time.Minute)

				if warned := countEvents(c.master, "keeps a damaged replica") > 0; warned == unsynced {
					c.t.Errorf("warned of damage: %v\n%s", warned, c.take())
				}
			})
		})
	}
}

func TestNewNameSharesALogSyncWithItsSyncRecord(t *testing.T) {
	for name, giveName := range map[string]func(one *client, ino uint64) error{
		"rename": func(one *client, _ uint64) error {
			_, err := one.api().Rename(one.c.t.Context(), &pb.RenameRequest{
				Caller: one.changes(), Parent: 1, Name: []byte("f"), NewParent: 1, NewName: []byte("g"),
			})
			return err
		},
		"link": func(one *client, ino uint64) error {
			_, err := one.api().Link(one.c.t.Context(), &pb.LinkRequest{Caller: one.changes(), Inode: ino, Parent: 1, Name: []byte("g")})
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, 3, Config{}, func(c *cluster) {
				one := c.connect(&pb.Hello{})
				defer one.vanish()
				f := one.file("f")
				for _, n := range c.nodes {
					n.hold(&pb.ReplicaState{Chunk: f.Chunk.Chunk, Version: f.Chunk.Version, Length: 100}, true)
				}
				must[*pb.AttrReply](c.t)(one.api().Commit(c.t.Context(), &pb.CommitRequest{
					Caller: one.changes(), Inode: f.Attr.Inode, Size: 100, Chunks: []uint64{f.Chunk.Chunk}, Sync: &pb.CommitSync{Unsynced: true},
				}))

				before := c.master.store.Status()
				if err := giveName(one, f.Attr.Inode); err != nil {
					c.t.Fatal(err)
				}
				after := c.master.store.Status()
				if records, syncs := after.LastIndex-before.LastIndex, after.Batches-before.Batches; records != 2 || syncs != 1 {
					c.t.Errorf("%d records in %d log syncs, want 2 in 1", records, syncs)
				}
				c.master.store.Read(func(st *state.State) {
					if _, unsynced := state.UnsyncedOf(st).File(proto.InodeID(f.Attr.Inode)); unsynced {
						c.t.Error("the file has a new name, and is still logged as unsynced")
					}
				})
			})
		})
	}
}
