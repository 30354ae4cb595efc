package meta

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func (c *cluster) locks() *pb.ListLocksReply {
	stream, err := pb.NewInquiriesClient(c.conn).ListLocks(c.t.Context(), &pb.ListLocksRequest{})
	if err != nil {
		c.t.Fatal(err)
	}
	return must[*pb.ListLocksReply](c.t)(stream.Recv())
}

func TestLocksOfAClientThatDoesNotAnswerOrLies(t *testing.T) {
	inCluster(t, 3, Config{}, func(c *cluster) {
		one := c.connect(&pb.Hello{Client: "stuck", ReportsLocks: true})
		defer one.vanish()
		lock := &pb.Lock{Inode: one.file("f").Attr.Inode, Owner: 1, Mode: pb.LockMode_LOCK_EXCLUSIVE, End: 9, Process: 42}
		unleased := &pb.Lock{Inode: one.file("other").Attr.Inode, Owner: 1, Mode: pb.LockMode_LOCK_SHARED}
		must[*pb.SetLockReply](c.t)(one.api().SetLock(c.t.Context(), &pb.SetLockRequest{Caller: one.changes(), Lock: lock}))
		time.Sleep(time.Second)
		r := c.locks()
		if len(r.Locks) != 1 || string(r.Locks[0].Path) != "/f" || r.Locks[0].Client != "stuck" || r.Locks[0].AgeMs != 3000 || len(r.Unanswered) != 1 {
			t.Errorf("without an answer: %v", r)
		}
		time.AfterFunc(time.Second, func() {
			one.send(&pb.SessionRequest{Request: &pb.SessionRequest_LockReport{LockReport: &pb.LockReport{Entries: []*pb.LockReport_Entry{
				{Lock: lock, ProcessName: strings.Repeat("€", 1000), AgeMs: 1 << 63}, {Lock: unleased}, {},
			}}}})
		})
		if r = c.locks(); len(r.Locks) != 1 || r.Locks[0].ProcessName != strings.Repeat("€", 21) || len(r.Unanswered) != 0 {
			t.Errorf("with one: %v", r)
		}
	})
}

func TestOnlyAdministratorsGetPathsInEvents(t *testing.T) {
	inCluster(t, 3, Config{}, func(c *cluster) {
		one := c.connect(&pb.Hello{})
		defer one.vanish()
		file := one.file("secret")
		event.ReplicasResolved(c.master.cfg.Logger, proto.ChunkID(file.Chunk.Chunk), 1)
		c.master.cfg.Logger.WarnContext(event.Says("inode {inode} is short"), "short", "inode", file.Attr.Inode)
		event.SessionLost(c.master.cfg.Logger, 9, "host pid 1 mount /secret", "it fell silent")
		event.CorruptReplica(c.master.cfg.Logger, 7, 1, 2, "host pid 1 mount /secret", "bad checksum")
		req := &pb.SetPolicyRequest{Caller: one.asks(), Path: []byte("/secret"), Policy: &pb.Policy{Replicas: 3}}
		must[*pb.SetPolicyReply](c.t)(pb.NewPoliciesClient(c.conn).SetPolicy(context.Background(), req))
		named := must[*pb.ActivityReply](c.t)(pb.NewMonitorClient(c.conn).Activity(c.t.Context(), &pb.ActivityRequest{NameFiles: true}))
		if text := named.String(); !strings.Contains(text, `chunk 0 of \"/secret\" has the bytes`) || !strings.Contains(text, "the policy of /secret") ||
			!strings.Contains(text, `"\"/secret\" is short`) || !strings.Contains(text, `"an operator at `) {
			t.Errorf("an administrator sees %v", text)
		}
		page, err := pageSource{c.master}.Activity()
		if text := page.Latest.String(); err != nil || !strings.Contains(text, "has the bytes") {
			t.Fatalf("the page gets %v: %v", text, err)
		}
		for _, e := range page.Latest.Events { // an open page hides the details of marked events
			if strings.Contains(e.Message, "secret") || strings.Contains(e.Detail, "secret") && !e.HasPaths {
				t.Errorf("the open page would show %v", e)
			}
		}
	})
}
