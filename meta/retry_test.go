package meta

import (
	"syscall"
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/footprint"
	"github.com/distrifs/distrifs/proto/pb"
)

// These requests are applied, their replies are lost, and they are sent again in the next term.

func TestRetriedOpenTruncatesOnce(t *testing.T) {
	for _, create := range []bool{false, true} {
		inCluster(t, 3, Config{}, func(c *cluster) {
			t, one, other := c.t, c.connect(&pb.Hello{}), c.connect(&pb.Hello{})
			f := other.file("f")
			other.write(f)
			time.Sleep(time.Second)
			caller := one.changes()
			open := func() uint64 {
				if !create {
					req := &pb.OpenRequest{Caller: caller, Inode: f.Attr.Inode, Flags: syscall.O_RDWR | syscall.O_TRUNC}
					return must[*pb.OpenReply](t)(one.api().Open(t.Context(), req)).Attr.Size
				}
				req := &pb.CreateRequest{Caller: caller, Parent: 1, Name: []byte("f"), Open: true, Flags: syscall.O_RDWR, Truncate: true}
				reply := must[*pb.CreateReply](t)(one.api().Create(t.Context(), req))
				if reply.Created || reply.Chunk != nil {
					t.Errorf("an existing file was created: %v", reply)
				}
				return reply.Attr.Size
			}
			if size := open(); size != 0 {
				t.Fatalf("the file has %d bytes", size)
			}
			must[*pb.AttrReply](t)(other.commit(f.Attr.Inode, 7))
			one.vanish()
			other.vanish()
			c.nextTerm()
			defer one.resume().vanish()
			defer other.resume(f).vanish()
			if size := open(); size != 7 {
				t.Errorf("create %v: another client's write was cut to %d bytes", create, size)
			}
		})
	}
}

func TestRetriedRequestsKeepTheirChunks(t *testing.T) {
	inCluster(t, 3, Config{}, func(c *cluster) {
		t, one := c.t, c.connect(&pb.Hello{})
		create := &pb.CreateRequest{Caller: one.changes(), Parent: 1, Name: []byte("f"), Mode: 0o644, Exclusive: true, Open: true, Assign: true, Flags: 2}
		f := must[*pb.CreateReply](t)(one.api().Create(t.Context(), create))
		assign := &pb.AssignChunkRequest{Caller: one.changes(), Inode: f.Attr.Inode, First: 1, Count: 1}
		assign.Caller.Slot = 2
		must[*pb.ChunkLocations](t)(one.api().AssignChunk(t.Context(), assign))
		one.vanish()
		c.nextTerm()
		c.master.term.chains.SuspectAllFiles(footprint.Everything()) // another client has died
		one = one.resume()
		defer one.vanish()
		again := must[*pb.CreateReply](t)(one.api().Create(t.Context(), create))
		if first := must[[]*pb.ChunkLocation](t)(one.assign(f, 1)); again.Chunk.GetChunk() != first[0].Chunk {
			t.Errorf("the chunk of the retried create, %v, was replaced by %v", again.Chunk, first)
		}
		if chunks := must[*pb.ChunkLocations](t)(one.api().AssignChunk(t.Context(), assign)).Chunks; len(chunks) != 1 {
			t.Errorf("the retried assignment has %d chunks", len(chunks))
		}
	})
}

func TestUnansweredReservationIsReaped(t *testing.T) {
	inCluster(t, 3, withLeases, func(c *cluster) {
		one := c.holder()
		lost := must[*pb.ReserveReply](c.t)(one.api().Reserve(c.t.Context(), &pb.ReserveRequest{Caller: one.asks(), Files: 2}))
		one.vanish()
		c.nextTerm()
		one = one.resume()
		defer one.vanish()
		if time.Sleep(3 * time.Second); one.isThere(lost.Files[0]) || c.status().Chunks.Total != 0 {
			c.t.Errorf("the reserved inodes or their chunks are left: %v", c.status().Chunks)
		}
	})
}
