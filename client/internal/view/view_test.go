package view

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/atime"
	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/client/internal/datarpc"
	"github.com/distrifs/distrifs/client/internal/metacache"
	"github.com/distrifs/distrifs/client/internal/openfile"
	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/client/internal/session/sessiontest"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/memcluster"
)

func TestListedAttributesAreCachedAndShowReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cluster := t.Context(), memcluster.Start(t, memcluster.Options{LeaseTime: time.Minute, Replicas: 1})
		cfg := sessiontest.Config(t, cluster.Conn())
		cfg.Leases = true
		v := &View{Sessions: session.New(cfg), Cache: metacache.New(ctx, metacache.Config{Leases: true}), Atimes: atime.New(time.Now)}
		v.RPC = &datarpc.Master{Sessions: v.Sessions, Cache: v.Cache, Atimes: v.Atimes}
		v.Chunks = chunkmap.New(v.RPC, slog.New(slog.DiscardHandler), 0)
		v.Files = openfile.New(openfile.Config{Cache: v.Cache, WriteBuffer: 1 << 20})
		v.Atimes.SetMode(fstypes.StrictAtime)
		sessiontest.Run(t, v.Sessions, session.Handler{Leases: v.Cache})
		if _, _, err := session.Mutate(ctx, v.Sessions, fstypes.Cred{}, "mkdir", proto.Ref{Text: "d"}, func(ctx context.Context, who *pb.Caller) (*pb.AttrReply, error) {
			return v.Sessions.Master().Mkdir(ctx, &pb.MkdirRequest{Caller: who, Parent: 1, Name: []byte("d"), Mode: 0o755})
		}); err != nil {
			t.Fatal(err)
		}

		page, err := v.ReadPage(ctx, fstypes.Cred{}, &pb.ReadDirRequest{Inode: 1, MaxEntries: 10, Attrs: true})
		if err != nil || len(page.Entries) != 1 || !page.Entries[0].Attr.IsDir() {
			t.Fatalf("listed %+v: %v", page, err)
		}
		time.Sleep(time.Second)
		ino, read := page.Entries[0].Inode, time.Now()
		v.Atimes.Note(ino, nil)
		if attr, err := v.GetAttr(ctx, ino); err != nil || !attr.Atime.Equal(read) || cluster.Count("GetAttr") != 0 {
			t.Errorf("access time %v after %d RPCs: %v", attr.Atime, cluster.Count("GetAttr"), err)
		}
		if missing := v.CachedAttrs(page.Entries); missing != 0 || !page.Entries[0].Attr.Atime.Equal(read) {
			t.Errorf("%d attributes are missing: %+v", missing, page.Entries[0].Attr)
		}
	})
}
