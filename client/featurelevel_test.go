package client

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/memcluster"
)

func TestTheOldestSupportedLevelWorks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := memcluster.Start(t, memcluster.Options{LeaseTime: testLease, FeatureLevel: proto.OldestLevel})
		f, data := written(t, cluster, 2<<20+5, func(o *Options) { o.NamesBehind = true })
		same(t, "the file", f, data)
		touch(t, f.c, "/new", "content")
		must(t, f.c.Sync(t.Context()))
		if got := contentOf(t, connect(t, cluster), "/new"); string(got) != "content" {
			t.Errorf("read %q", got)
		}
	})
}

// A master of 0.1.0 welcomes every client. Later ones refuse those that share no level with them.
func TestDialRefusesAnOldCluster(t *testing.T) {
	const level = uint32(proto.OldestLevel - 1)
	refuse := func(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, next grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
		if method == pb.Master_Session_FullMethodName {
			return nil, proto.ToStatus(proto.E(proto.NotSupported, "open session", "", "upgrade the cluster first"))
		}
		return next(ctx, desc, conn, method, opts...)
	}
	for name, extra := range map[string][]grpc.DialOption{"welcomed": nil, "refused": {grpc.WithChainStreamInterceptor(refuse)}} {
		synctest.Test(t, func(t *testing.T) {
			cluster := memcluster.Start(t, memcluster.Options{Replicas: 1})
			cluster.Rewrite(func(message any) {
				switch m := message.(type) {
				case *pb.Welcome:
					m.FeatureLevel = level
				case *pb.StatusReply:
					m.FeatureLevel = level
				}
			})
			began := time.Now()
			_, err := Dial(t.Context(), memcluster.MasterAddress, Options{Dial: cluster.Dial, DialOptions: append(cluster.DialOptions(), extra...)})
			wantKind(t, name, err, proto.NotSupported)
			if !strings.Contains(err.Error(), "distrifs feature-level 16") || time.Since(began) > time.Second {
				t.Errorf("%s: after %v: %v", name, time.Since(began), err)
			}
		})
	}
}

// A master that has not heard of a sync may discard the data after a power cut.
func TestARefusedReportOfSyncsIsAnError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := leasing(t)
		c := connect(t, cluster)
		cluster.Hook(failing("ReportSyncs", proto.NotSupported))
		_, err := c.sessions.ReportSyncs(t.Context(), &pb.ReportSyncsRequest{})
		wantKind(t, "the report", err, proto.NotSupported)
	})
}
