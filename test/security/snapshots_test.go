package security

import (
	"bytes"
	"crypto/tls"
	"math"
	"testing"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/cluster"
)

// The client speaks the protocols itself, and combines the tokens and fence numbers that it got
// before and after the snapshot.
func TestModifiedClientCannotChangeASnapshot(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Secure: true, Chunkservers: 2, Memory: true})
	ctx, admin, content := t.Context(), c.Client(), bytes.Repeat([]byte{'W'}, proto.BlockSize)
	dir := c.Join("modified", auth.RoleClient, nil)
	certificate, err := tls.LoadX509KeyPair(auth.File(dir, auth.RoleClient), auth.File(dir, auth.RoleClient))
	frameCheck(t, err)
	conn, err := c.DialMasters(ctx, dir)
	frameCheck(t, err)
	defer conn.Close()
	frameCheck(t, conn.Await(ctx))
	locate := func(path string) framePeer {
		attr, err := admin.Stat(ctx, path)
		frameCheck(t, err)
		reply, err := pb.NewMasterClient(conn).GetChunkLocation(ctx, &pb.GetChunkLocationRequest{Inode: uint64(attr.Inode), Count: 1})
		frameCheck(t, err)
		l := reply.Chunks[0]
		return framePeer{
			name: path, tls: &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{certificate}},
			chunk: admin.Cluster().ChunkUUID(proto.ChunkID(l.Chunk)), version: l.Version, chain: l.Chain,
			read: l.ReadToken, write: l.ChainToken, fence: l.Fence,
		}
	}
	write, zero, read := frameTable[0], frameTable[1], frameTable[2]
	for _, name := range []string{"first", "second"} { // at first the fence is 0
		frameCheck(t, admin.OS(ctx).WriteFile(name, content, 0o666))
		before := locate(name)
		if got, _ := before.try(t, "", before.chain[0].Address, write, 0, 1); got != 'S' {
			t.Fatalf("a write before the snapshot gets %c", got)
		}
		_, err = admin.CreateSnapshot(ctx, "/", name, nil)
		frameCheck(t, err)
		after, frozen := locate(name), locate("/.snapshots/"+name+"/"+name)
		for _, p := range []framePeer{before, after, frozen} {
			for _, p.fence = range []uint32{0, before.fence, after.fence, after.fence + 1, math.MaxUint32} {
				if got, _ := p.try(t, "", p.chain[0].Address, zero, 0, 1); got != 'T' {
					t.Errorf("the token for %s with fence %d gets %c", p.name, p.fence, got)
				}
			}
		}
		for _, replica := range frozen.chain {
			frozen.chain, frozen.fence = []*pb.Replica{replica}, 0
			if _, got := frozen.try(t, "", replica.Address, read, 0, proto.BlockSize); !bytes.Equal(got, content) {
				t.Errorf("node %d holds %.20q", replica.Node, got)
			}
		}
	}
	list, err := admin.Snapshots(ctx, "/", false)
	frameCheck(t, err)
	_, err = pb.NewSnapshotAdminClient(conn).DeleteSnapshot(ctx, &pb.DeleteSnapshotRequest{Path: []byte("/"), Id: list.Snapshots[0].Id})
	if proto.KindOf(proto.FromStatus(err)) != proto.NotPermitted {
		t.Errorf("deleting a snapshot without --manage: %v", err)
	}
}
