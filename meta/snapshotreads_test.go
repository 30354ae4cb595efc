package meta

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// logSnapshot makes a snapshot without a fence, and returns what maps ids into it.
func (e *exported) logSnapshot(volume uint32) (id proto.SnapshotID, in func(uint64) uint64) {
	id = must[state.Result](e.t)(e.master.store.Propose(&state.CreateSnapshot{Volume: volume, Name: "s"})).Snapshot
	must[state.Result](e.t)(e.master.store.Propose(&state.ReadySnapshot{ID: id}))
	return id, func(ino uint64) uint64 { return uint64(proto.SnapshotInode(proto.InodeID(ino), id)) }
}

func TestNoRequestChangesASnapshot(t *testing.T) {
	withExport(t, func(t *testing.T, e *exported) {
		_, in := e.logSnapshot(e.volume)
		file := protobuf.CloneOf(e.user)
		file.Attr.Inode = in(file.Attr.Inode)
		before := e.describe(in(e.in))
		for _, one := range []*client{e.admin, e.open(e.as(2, e.subtree()), &pb.Hello{})} {
			for method, call := range e.calls(in(e.in), "user", file) {
				if _, err := one.invoke(method, call.req); call.writes && method != "Reserve" && method != "Reclaim" && proto.KindOf(err) != proto.ReadOnly {
					t.Errorf("%s: %v", method, err)
				}
			}
			located := must[*pb.ChunkLocations](t)(one.api().GetChunkLocation(t.Context(), &pb.GetChunkLocationRequest{Inode: file.Attr.Inode, Count: 1}))
			if len(located.Chunks) != 1 || !located.Chunks[0].Shared {
				t.Errorf("locations: %v", located)
			}
		}
		if after := e.describe(in(e.in)); after != before {
			t.Errorf("%s became %s", before, after)
		}
	})
}

func TestAnExportSeesOnlyItsOwnSnapshots(t *testing.T) {
	withExport(t, func(t *testing.T, e *exported) {
		_, outer := e.logSnapshot(0)
		_, own := e.logSnapshot(e.volume)
		one := e.open(e.as(2, e.subtree()), &pb.Hello{})
		e.expect(one, "GetAttr", &pb.GetAttrRequest{Inode: own(e.user.Attr.Inode)}, proto.OK)
		for _, ino := range []uint64{outer(e.out), outer(e.in), own(e.out), uint64(proto.SnapshotDirInode(0))} {
			e.expect(one, "GetAttr", &pb.GetAttrRequest{Inode: ino}, proto.Stale)
		}
		name := []byte(proto.SnapshotDir)
		e.expect(one, "Lookup", &pb.LookupRequest{Parent: e.in, Name: name, Snapshots: true}, proto.OK)
		e.expect(one, "Lookup", &pb.LookupRequest{Parent: e.in, Name: name}, proto.NotFound) // an older client
	})
}

func TestDeletionWaitsForLeasesInTheSnapshot(t *testing.T) {
	withExport(t, func(t *testing.T, e *exported) {
		id, in := e.logSnapshot(e.volume)
		other, _ := e.logSnapshot(0)
		silent := e.open(e.as(2, nil), &pb.Hello{Leases: true})
		reply := must[*pb.AttrReply](t)(silent.api().GetAttr(t.Context(), &pb.GetAttrRequest{Caller: silent.changes(), Inode: in(e.in)}))
		if len(reply.Grants.GetShared()) != 1 {
			t.Fatalf("granted %v", reply.Grants)
		}
		silent.vanish()
		synctest.Wait()
		revoke := func(id proto.SnapshotID) time.Duration {
			start := time.Now()
			if err := inTerm(e.master, func(t *term) error { return t.leases.RevokeSnapshot(context.Background(), id) }); err != nil {
				t.Fatal(err)
			}
			return time.Since(start)
		}
		if unheld, held := revoke(other), revoke(id); unheld != 0 || held < 9*time.Second {
			t.Errorf("waited %v without a lease, and %v for one of 10 s", unheld, held)
		}
	})
}
