package datarpc

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/atime"
	"github.com/distrifs/distrifs/client/internal/commit"
	"github.com/distrifs/distrifs/client/internal/metacache"
	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/client/internal/session/sessiontest"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/memcluster"
)

// newMaster returns a Master with leases, and an open file.
func newMaster(t *testing.T) (*Master, *memcluster.Cluster, proto.InodeID) {
	cluster := memcluster.Start(t, memcluster.Options{LeaseTime: time.Minute, Replicas: 1})
	cfg := sessiontest.Config(t, cluster.Conn())
	cfg.Leases = true
	m := &Master{
		Sessions: session.New(cfg), Atimes: atime.New(time.Now),
		Cache: metacache.New(t.Context(), metacache.Config{Leases: true, Now: time.Now}),
	}
	sessiontest.Run(t, m.Sessions, session.Handler{Leases: m.Cache})
	reply, _, err := session.Mutate(t.Context(), m.Sessions, m.Cred, "create", proto.Ref{Text: "f"}, func(ctx context.Context, who *pb.Caller) (*pb.CreateReply, error) {
		return m.Sessions.Master().Create(ctx, &pb.CreateRequest{Caller: who, Parent: uint64(proto.RootInode), Name: []byte("f"), Open: true, Flags: 2})
	})
	if err != nil {
		t.Fatal(err)
	}
	return m, cluster, proto.InodeID(reply.Attr.Inode)
}

func TestRepliesReachTheCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, _, ino := newMaster(t)
		ctx := t.Context()
		cached := func(size uint64, err error) {
			t.Helper()
			if attr, ok := m.Cache.Attr(ino); err != nil || !ok || attr.Size != size {
				t.Fatalf("cached %v, size %d, want %d; error %v", ok, attr.Size, size, err)
			}
		}
		_, err := m.GetAttr(ctx, ino)
		cached(0, err)
		_, _, err = m.SetAttr(ctx, m.Cred, ino, fstypes.SetAttr{Size: new(uint64(1))})
		cached(1, err)
		_, err = m.Fallocate(ctx, m.Cred, &pb.FallocateRequest{Inode: uint64(ino), Length: 2, Size: 2})
		cached(2, err)
		_, err = m.Commit(ctx, ino, &commit.Request{Size: 3}, func() error { return nil })
		cached(3, err)
	})
}

func TestCommitIsCheckedBeforeEachAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, cluster, ino := newMaster(t)
		cluster.Hook(func(string, any, bool) error { return proto.Unavailable })
		attempts := 0
		_, err := m.Commit(t.Context(), ino, &commit.Request{Size: 3}, func() error {
			if attempts++; attempts > 1 {
				return proto.IO
			}
			return nil
		})
		if proto.KindOf(err) != proto.IO || attempts != 2 {
			t.Errorf("%v after %d attempts", err, attempts)
		}
	})
}
