package meta

import (
	"syscall"
	"testing"
	"time"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestUncommittedWorkIsKeptForTheReclaimTime(t *testing.T) {
	cfg := withLeases
	cfg.ReclaimTime = 5 * time.Minute
	inCluster(t, 3, cfg, func(c *cluster) {
		a := c.holder()
		must[*pb.ReserveReply](t)(a.api().Reserve(c.t.Context(), &pb.ReserveRequest{Caller: a.asks(), Files: 2}))
		a.vanish()
		check := func(after time.Duration, chunks uint64, records int) {
			t.Helper()
			time.Sleep(after)
			c.master.store.Read(func(st *state.State) {
				if got := len(st.Sessions()) + len(st.Tombstones()); st.Stats().Assigned != chunks || got != records {
					t.Errorf("%d chunks and %d records, want %d and %d", st.Stats().Assigned, got, chunks, records)
				}
			})
			if shown := c.status().Sessions; len(shown) > 0 {
				t.Errorf("status shows %v", shown)
			}
		}
		check(2*time.Minute, 2, 1)
		c.crash(1)
		check(2*time.Minute, 2, 1)
		check(3*time.Minute, 0, 0) // the crash has cost the age that was not logged yet
	})
}

// Creating an export or setting a policy pauses all grants. A refusal would discard the client's data.
func TestReclaimOutlastsAPauseOfGrants(t *testing.T) {
	inCluster(t, 3, withLeases, func(c *cluster) {
		a := c.holder()
		f := a.file("f")
		a.vanish()
		time.Sleep(2 * time.Minute)
		b := c.holder()
		defer b.vanish()
		reclaim := func() error {
			_, err := pb.NewRecoveryClient(c.conn).Reclaim(c.t.Context(), &pb.ReclaimRequest{
				Caller: b.asks(), Expired: a.welcome.Session, Inode: f.Attr.Inode, Change: f.Attr.Change,
			})
			return err
		}
		resume := must[func()](c.t)(c.master.term.leases.RevokeAll(c.t.Context(), "test"))
		wantKind(c.t, reclaim(), proto.Unavailable)
		resume()
		wantKind(c.t, reclaim(), proto.OK)
	})
}

func (one *client) openForWriting(ino uint64) *pb.OpenReply {
	one.c.t.Helper()
	request := &pb.OpenRequest{Caller: one.changes(), Inode: ino, Flags: syscall.O_RDWR}
	return must[*pb.OpenReply](one.c.t)(one.api().Open(one.c.t.Context(), request))
}

// wantDowngrade runs a call that must first make the client share its exclusive lease.
func (one *client) wantDowngrade(call func()) {
	one.c.t.Helper()
	done := later(call)
	stillWaits(one.c.t, done)
	recall := one.recall()
	if recall.Keep != keepShared {
		one.c.t.Errorf("recalled: %v", recall)
	}
	one.answers(recall)
	<-done
}

// wantAnnouncement checks that asking to write raises a file's change counter once.
func (one *client) wantAnnouncement(before *pb.Attr) {
	one.c.t.Helper()
	go func() {
		for recall := one.recall(); recall != nil; recall = one.recall() {
			one.answers(recall)
		}
	}()
	for range 2 {
		reply := must[*pb.AcquireReply](one.c.t)(one.acquire(before.Inode, pb.LeaseMode_LEASE_EXCLUSIVE))
		if got := reply.Attr; got.Change != before.Change+1 || len(reply.Grants.GetExclusive()) != 1 {
			one.c.t.Errorf("change counter %d after %d, grants %v", got.Change, before.Change, reply.Grants)
		}
		one.returns(0, keepNone, before.Inode)
		time.Sleep(time.Second)
	}
}

func TestWriterMustAskForAReclaimableFile(t *testing.T) {
	for _, leasedBefore := range []bool{false, true} {
		inCluster(t, 3, withLeases, func(c *cluster) {
			a := c.holder()
			f := must[*pb.AttrReply](c.t)(a.commit(a.file("f").Attr.Inode, 10)).Attr
			a.vanish()
			time.Sleep(2 * time.Minute)
			b := c.holder()
			defer b.vanish()
			var opened *pb.OpenReply
			if open := func() { opened = b.openForWriting(f.Inode) }; leasedBefore {
				must[*pb.AcquireReply](c.t)(b.api().Acquire(c.t.Context(), &pb.AcquireRequest{
					Caller: b.asks(), Inode: f.Inode, Mode: pb.LeaseMode_LEASE_EXCLUSIVE, IfFree: true,
				}))
				b.wantDowngrade(open)
			} else {
				open()
			}
			if opened.Attr.Change != f.Change || len(opened.Grants.GetExclusive()) > 0 {
				c.t.Errorf("change counter %d after %d, grants %v", opened.Attr.Change, f.Change, opened.Grants)
			}
			b.wantAnnouncement(f)
		})
	}
}

// A session without leases can expire while another one has the exclusive lease on its file.
func TestNextLockHolderMustAskForAReclaimableFile(t *testing.T) {
	inCluster(t, 3, withLeases, func(c *cluster) {
		a, b := c.connect(&pb.Hello{}), c.holder()
		defer b.vanish()
		f := must[*pb.AttrReply](c.t)(a.commit(a.file("f").Attr.Inode, 10)).Attr
		b.openForWriting(f.Inode)
		a.vanish()
		time.Sleep(2 * time.Minute)
		b.wantDowngrade(func() {
			lock := &pb.Lock{Inode: f.Inode, Flock: true, Mode: pb.LockMode_LOCK_EXCLUSIVE}
			must[*pb.SetLockReply](c.t)(b.api().SetLock(c.t.Context(), &pb.SetLockRequest{Caller: b.changes(), Lock: lock}))
		})
		b.wantAnnouncement(f)
	})
}
