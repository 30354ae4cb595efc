package meta

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func inQuotaCluster(t *testing.T, test func(c *cluster)) {
	inCluster(t, 3, Config{LeaseTime: 10 * time.Second, ChunkSize: proto.MinChunkSize}, test)
}

// borrower connects a client that knows quotas. Its events are the test's to answer.
func (c *cluster) borrower() *client {
	return c.connect(&pb.Hello{Leases: true})
}

func (c *cluster) setQuota(path string, inodes, bytes uint64) error {
	_, err := pb.NewVolumesClient(c.conn).SetQuota(c.t.Context(), &pb.SetQuotaRequest{Caller: &pb.Caller{}, Path: []byte(path), MaxInodes: &inodes, MaxBytes: &bytes})
	return proto.FromStatus(err)
}

func (one *client) borrow(ino, need, want uint64) (*pb.BorrowReply, error) {
	return pb.NewCreditClient(one.c.conn).Borrow(one.c.t.Context(), &pb.BorrowRequest{
		Caller: one.asks(), Inode: ino, FirstBlock: 1 << 20, EndBlock: 1<<20 + need/proto.BlockSize, NeedBytes: need, WantBytes: want,
	})
}

// returnCredit waits for a recall and answers it.
func (one *client) returnCredit() {
	one.c.t.Helper()
	defer time.AfterFunc(time.Minute, one.vanish).Stop()
	for event := range one.events {
		if recall := event.GetCreditRecall(); recall != nil {
			must[*pb.ReturnCreditReply](one.c.t)(pb.NewCreditClient(one.c.conn).Return(one.c.t.Context(), &pb.ReturnCreditRequest{Caller: one.asks(), Recall: recall}))
			return
		}
	}
	one.c.t.Fatal("the session has ended without a recall of credit")
}

func TestCreditIsRecalledBeforeARefusal(t *testing.T) {
	inQuotaCluster(t, func(c *cluster) {
		const limit = 1 << 20
		wantKind(c.t, c.setQuota("/", 0, limit), proto.OK)
		a, b := c.borrower(), c.borrower()
		defer a.vanish()
		defer b.vanish()
		lent := must[*pb.BorrowReply](c.t)(a.borrow(1, 0, limit)).Bytes
		if lent == 0 || lent >= limit {
			c.t.Fatalf("lent %d bytes of %d", lent, limit)
		}
		_, err := b.borrow(1, limit+proto.BlockSize, 0)
		wantKind(c.t, err, proto.QuotaExceeded)

		began := time.Now()
		done := later(func() { _, err = b.borrow(1, limit, 0) })
		time.Sleep(time.Second)
		a.returnCredit()
		if <-done; err != nil || time.Since(began) != time.Second {
			c.t.Errorf("after %v: %v, want the whole quota once the loan is back", time.Since(began), err)
		}
	})
}

func TestAClientThatKeepsItsCreditExpires(t *testing.T) {
	for _, silent := range []bool{false, true} {
		inQuotaCluster(t, func(c *cluster) {
			wantKind(c.t, c.setQuota("/", 0, 1<<20), proto.OK)
			a, b := c.borrower(), c.borrower()
			defer a.vanish()
			defer b.vanish()
			must[*pb.BorrowReply](c.t)(a.borrow(1, 1<<20, 0))
			a.mute.Store(silent)
			began, most := time.Now(), map[bool]time.Duration{true: 15 * time.Second, false: 80 * time.Second}[silent]
			must[*pb.BorrowReply](c.t)(b.borrow(1, 1<<20, 0))
			if took := time.Since(began); took < 8*time.Second || took > most || len(c.status().Sessions) != 1 {
				c.t.Errorf("silent %v: granted after %v, with sessions %v", silent, took, c.status().Sessions)
			}
		})
	}
}

func TestANewLeaderAssumesThatSessionsHoldCredit(t *testing.T) {
	inQuotaCluster(t, func(c *cluster) {
		wantKind(c.t, c.setQuota("/", 0, 1<<20), proto.OK)
		a := c.borrower()
		must[*pb.BorrowReply](c.t)(a.borrow(1, 1<<20, 0))
		a.vanish()
		c.crash(0)
		a = c.connect(&pb.Hello{Leases: true, Resume: a.welcome.Session})
		b := c.borrower()
		defer a.vanish()
		defer b.vanish()
		began := time.Now()
		done := later(func() { must[*pb.BorrowReply](c.t)(b.borrow(1, proto.BlockSize, 0)) })
		time.Sleep(3 * time.Second)
		a.returnCredit()
		if <-done; time.Since(began) != 3*time.Second {
			c.t.Errorf("granted after %v, but the credit came back after 3s", time.Since(began))
		}
	})
}

// inTwoVolumes gives a test /a and /b with 1 MiB each, and a client without leases.
func inTwoVolumes(t *testing.T, test func(c *cluster, one *client, a, b uint64)) {
	inQuotaCluster(t, func(c *cluster) {
		wantKind(c.t, c.setQuota("/", 1<<40, 0), proto.OK)
		one := c.connect(&pb.Hello{})
		defer one.vanish()
		a, b := one.mkdir(1, "a").Attr.Inode, one.mkdir(1, "b").Attr.Inode
		wantKind(c.t, c.setQuota("/a", 0, 1<<20), proto.OK)
		wantKind(c.t, c.setQuota("/b", 0, 1<<20), proto.OK)
		test(c, one, a, b)
	})
}

// awaitsCredit fails unless a call returns just when a client has returned its credit.
func (one *client) awaitsCredit(what string, call func() error) {
	one.c.t.Helper()
	var err error
	var took time.Duration
	began := time.Now()
	done := later(func() { err = call(); took = time.Since(began) })
	time.Sleep(time.Second)
	one.returnCredit()
	if <-done; err != nil || took != time.Second {
		one.c.t.Errorf("%s: %v after %v", what, err, took)
	}
}

func TestAQuotaChangeRecallsOnlyTheCreditThatItAffects(t *testing.T) {
	inTwoVolumes(t, func(c *cluster, one *client, a, b uint64) {
		one.mkdir(1, "new")
		one.mkdir(one.mkdir(a, "full").Attr.Inode, "entry")
		must[*pb.BorrowReply](c.t)(one.borrow(a, 0, 1<<20))
		other := c.borrower()
		defer other.vanish()
		began := time.Now()
		wantKind(c.t, c.setQuota("/new", 0, 1<<20), proto.OK)
		wantKind(c.t, c.setQuota("/b", 0, 1<<19), proto.OK)
		wantKind(c.t, c.setQuota("/a", 0, 1<<21), proto.OK)
		reply := must[*pb.BorrowReply](c.t)(other.borrow(b, 1<<19, 0))
		if reply.Again || must[*pb.BorrowReply](c.t)(one.borrow(a, 1<<20, 0)).Again || time.Since(began) > 0 {
			c.t.Fatalf("credit was recalled, and the calls took %v", time.Since(began))
		}
		for what, change := range map[string]func() error{
			"a lower limit":       func() error { return c.setQuota("/a", 0, 1<<20) },
			"a new nested volume": func() error { return c.setQuota("/a/full", 5, 0) },
		} {
			must[*pb.BorrowReply](c.t)(one.borrow(a, 0, 0))
			one.awaitsCredit(what, change)
		}
		must[*pb.BorrowReply](c.t)(one.borrow(a, 0, 0))
		one.awaitsCredit("a further kind of limit", func() error { return c.setQuota("/a", 100, 1<<22) })
	})
}

func TestAnAbsentSessionHoldsUpOnlyTheVolumesThatItWrites(t *testing.T) {
	inTwoVolumes(t, func(c *cluster, one *client, a, b uint64) {
		file := must[*pb.CreateReply](c.t)(one.api().Create(c.t.Context(), &pb.CreateRequest{Caller: one.changes(), Parent: a, Name: []byte("f")})).Attr.Inode
		must[*pb.OpenReply](c.t)(one.api().Open(c.t.Context(), &pb.OpenRequest{Caller: one.changes(), Inode: file, Flags: syscall.O_RDWR}))
		one.vanish()
		c.crash(0)
		other := c.borrower()
		defer other.vanish()
		began := time.Now()
		must[*pb.BorrowReply](c.t)(other.borrow(b, proto.BlockSize, 0))
		wantKind(c.t, c.setQuota("/b", 0, 1<<21), proto.OK)
		if took := time.Since(began); took > 0 {
			c.t.Errorf("another volume has waited for %v", took)
		}
		done := later(func() { must[*pb.BorrowReply](c.t)(other.borrow(a, proto.BlockSize, 0)) })
		time.Sleep(time.Second)
		if synctest.Wait(); syncx.IsClosed(done) {
			c.t.Error("room was lent that the absent session may have")
		}
		one = c.connect(&pb.Hello{Resume: one.welcome.Session})
		defer one.vanish()
		third := c.borrower()
		defer third.vanish()
		one.awaitsCredit("once it is back", func() error { _, err := third.borrow(b, proto.BlockSize, 0); return err })
		<-done
	})
}

func TestAClientThatSkipsCreditGetsNoInodeBeyondAQuota(t *testing.T) {
	inQuotaCluster(t, func(c *cluster) {
		wantKind(c.t, c.setQuota("/", 3, 0), proto.OK)
		one := c.behindAs(c.borrower())
		defer one.vanish()
		one.sends(&pb.ChangesBehind{First: 1, Changes: []*pb.ChangeBehind{one.makes(one.folder, "last")}})
		one.durable(1)
		one.sends(&pb.ChangesBehind{First: 2, Changes: []*pb.ChangeBehind{one.makes(one.folder, "beyond")}})
		one.fails(2, proto.QuotaExceeded)
		_, err := one.api().Mkdir(c.t.Context(), &pb.MkdirRequest{Caller: one.changes(), Parent: 1, Name: []byte("new")})
		wantKind(c.t, err, proto.QuotaExceeded)
		_, err = one.api().Mkdir(c.t.Context(), &pb.MkdirRequest{Caller: one.changes(), Parent: 1, Name: []byte("folder")})
		wantKind(c.t, err, proto.Exists)
	})
}

func TestAClientThatSkipsCreditGetsNoBlockBeyondAQuota(t *testing.T) {
	inQuotaCluster(t, func(c *cluster) {
		wantKind(c.t, c.setQuota("/", 0, proto.MinChunkSize), proto.OK)
		one := c.borrower()
		defer one.vanish()
		f := one.file("f")
		one.size = proto.MinChunkSize
		one.write(f)
		for index, want := range []proto.Kind{proto.OK, proto.QuotaExceeded} {
			reply, err := one.api().AssignChunk(c.t.Context(), &pb.AssignChunkRequest{Caller: one.changes(), Inode: f.Attr.Inode, First: uint64(index), Count: 4})
			if wantKind(c.t, err, want); len(reply.GetChunks()) > 1 {
				c.t.Errorf("assigned %v", reply.Chunks)
			}
		}
		g := one.file("g")
		_, err := one.api().Commit(c.t.Context(), &pb.CommitRequest{Caller: one.changes(), Inode: g.Attr.Inode, Size: 1, Chunks: []uint64{g.Chunk.Chunk}})
		wantKind(c.t, err, proto.QuotaExceeded)
		one.write(f) // an overwrite
		v := diagnosis.Of(c.status(), time.Now())
		if text := fmt.Sprint(v); v.Severity != diagnosis.Warning || !strings.Contains(text, `"/" (all files) at 100%`) {
			c.t.Errorf("health says %s", text)
		}
	})
}
