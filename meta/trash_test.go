package meta

import (
	"syscall"
	"testing"
	"time"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store/storetest"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func wantFailure[R any](t *testing.T, what string, want proto.Kind) func(R, error) {
	return func(_ R, err error) {
		t.Helper()
		if got := proto.KindOf(proto.FromStatus(err)); got != want {
			t.Errorf("%s: got %v, want %v", what, err, want)
		}
	}
}

func TestTrashIsConfinedToTheExport(t *testing.T) {
	withExport(t, func(t *testing.T, e *exported) {
		ctx, admin := t.Context(), pb.NewTrashClient(e.conn)
		set := &pb.SetTrashRequest{Path: []byte("/"), Setting: &pb.TrashSetting{KeepNs: int64(time.Hour)}}
		must[*pb.SetTrashReply](t)(admin.SetTrash(ctx, set))
		e.expect(e.admin, "Unlink", &pb.UnlinkRequest{Parent: e.out, Name: []byte("file")}, proto.OK)
		e.expect(e.admin, "Unlink", &pb.UnlinkRequest{Parent: e.in, Name: []byte("user")}, proto.OK)
		all := must[*pb.ListTrashReply](t)(admin.ListTrash(ctx, &pb.ListTrashRequest{Place: &pb.TrashPlace{Top: 1}})).Entries
		restore := &pb.UntrashRequest{}
		for _, entry := range all {
			restore.Items = append(restore.Items, &pb.UntrashItem{Inode: entry.Inode, Sequence: entry.Sequence, Parent: e.in, Name: entry.Path[len(entry.Path)-4:]})
		}

		conn, inside := e.as(2, e.subtree()).conn, &pb.TrashPlace{Top: e.in}
		tenant := pb.NewTrashClient(conn)
		if seen := must[*pb.ListTrashReply](t)(tenant.ListTrash(ctx, &pb.ListTrashRequest{Place: inside})).Entries; len(all) != 2 || len(seen) != 1 || string(seen[0].Path) != "user" {
			t.Fatalf("the export shows %v of %v", seen, all)
		}
		wantFailure[*pb.ListTrashReply](t, "list outside", proto.Stale)(tenant.ListTrash(ctx, &pb.ListTrashRequest{Place: &pb.TrashPlace{Top: 1}}))
		wantFailure[*pb.SetTrashReply](t, "set", proto.NotPermitted)(tenant.SetTrash(ctx, set))
		wantFailure[*pb.PurgeTrashReply](t, "purge", proto.NotPermitted)(tenant.PurgeTrash(ctx, &pb.PurgeTrashRequest{Place: inside}))
		wantFailure[*pb.SetFlagsReply](t, "chattr outside", proto.Stale)(pb.NewFlagsClient(conn).SetFlags(ctx, &pb.SetFlagsRequest{Inode: e.out, Flags: uint32(proto.Immutable)}))
		must[*pb.RemoveTreeReply](t)(pb.NewTreesClient(conn).RemoveTree(ctx, &pb.RemoveTreeRequest{Parent: 1, Name: []byte("out"), Inode: e.out}))
		e.admin.lookup(1, "out")

		readOnly := e.subtree()
		readOnly.ReadOnly = true
		wantFailure[*pb.UntrashReply](t, "restore, read-only", proto.ReadOnly)(pb.NewTrashClient(e.as(3, readOnly).conn).Untrash(ctx, restore))
		for range 2 { // the second is a retransmission
			failures := must[*pb.UntrashReply](t)(tenant.Untrash(ctx, restore)).Failures
			if proto.Kind(failures[0].Kind) != proto.NotFound || proto.Kind(failures[1].Kind) != proto.OK {
				t.Errorf("restoring an entry from outside and one from inside: %v", failures)
			}
		}
	})
}

func TestFlagsKeepWritersOut(t *testing.T) {
	withExport(t, func(t *testing.T, e *exported) {
		ctx, ino := t.Context(), e.user.Attr.Inode
		var writer *client // a new one after each change, because it answers no recall
		set := func(flags proto.InodeFlags) *pb.ChunkLocation {
			must[*pb.SetFlagsReply](t)(pb.NewFlagsClient(e.conn).SetFlags(ctx, &pb.SetFlagsRequest{Inode: ino, Flags: uint32(flags)}))
			writer = e.open(e.as(2, nil), &pb.Hello{Leases: true})
			return must[*pb.ChunkLocations](t)(e.admin.api().GetChunkLocation(ctx, &pb.GetChunkLocationRequest{Inode: ino, Count: 1})).Chunks[0]
		}
		acquire := &pb.AcquireRequest{Inode: ino, Mode: pb.LeaseMode_LEASE_EXCLUSIVE}
		if at := set(proto.Immutable); !at.Shared || at.Version <= e.user.Chunk.Version {
			t.Errorf("an immutable file's chunk is not fenced: %v", at)
		}
		e.expect(writer, "Acquire", acquire, proto.NotPermitted)
		e.expect(writer, "AssignChunk", &pb.AssignChunkRequest{Inode: ino, Count: 1}, proto.NotPermitted)
		e.expect(writer, "Open", &pb.OpenRequest{Inode: ino, Flags: syscall.O_WRONLY | syscall.O_APPEND}, proto.NotPermitted)
		if at := set(proto.AppendOnly); at.Shared {
			t.Errorf("an append-only file's chunk is not writable: %v", at)
		}
		e.expect(writer, "Open", &pb.OpenRequest{Inode: ino, Flags: syscall.O_WRONLY}, proto.NotPermitted)
		e.expect(writer, "Acquire", acquire, proto.OK)
		set(0)
		e.expect(writer, "Open", &pb.OpenRequest{Inode: ino, Flags: syscall.O_WRONLY}, proto.OK)
	})
}

func TestTrashedDataIsEncodedWhenIdle(t *testing.T) {
	inArchive(t, 6, Config{}, func(a archive) {
		policy := fourPlusTwo
		policy.After = time.Minute
		f := a.written("f", policy)
		a.close(f)
		storetest.Apply(a.t, a.master.store, &state.SetTrash{TrashSetting: state.TrashSetting{Keep: time.Hour}})
		must[*pb.UnlinkReply](a.t)(a.one.api().Unlink(a.t.Context(), &pb.UnlinkRequest{Caller: a.one.changes(), Parent: 1, Name: []byte("f")}))
		for _, want := range []bool{false, true} {
			time.Sleep(50 * time.Second)
			if c, _ := a.master.store.Chunk(proto.ChunkID(f.Chunk.Chunk)); c.Coded() != want {
				a.t.Errorf("coded: %v, want %v", c.Coded(), want)
			}
		}
	})
}
