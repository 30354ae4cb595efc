package admin

import (
	"context"
	"net"
	"strings"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"

	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// scriptedGroup is a member of the group a:1, b:1. It answers Remove from a script, whose last
// entry is repeated.
type scriptedGroup struct {
	pb.UnimplementedMastersServer
	noLeader string
	script   []proto.Kind
}

func (g *scriptedGroup) Watch(_ *pb.WatchMastersRequest, stream grpc.ServerStreamingServer[pb.MasterView]) error {
	err := stream.Send(&pb.MasterView{Cluster: "c", Serving: g.noLeader == "", Reason: g.noLeader, Address: "a:1", Addresses: []string{"a:1", "b:1"}})
	<-stream.Context().Done()
	return err
}

func (g *scriptedGroup) List(context.Context, *pb.ListMastersRequest) (*pb.ListMastersReply, error) {
	return &pb.ListMastersReply{NoLeader: g.noLeader, Masters: []*pb.MasterStatus{
		{Address: "a:1", Role: "follower", Reachable: true, Fault: "disk\nfull"}, {Address: "b:1", Role: "follower"},
	}}, nil
}

func (g *scriptedGroup) Remove(context.Context, *pb.RemoveMasterRequest) (*pb.RemoveMasterReply, error) {
	kind := g.script[0]
	if len(g.script) > 1 {
		g.script = g.script[1:]
	}
	if kind == proto.OK {
		return &pb.RemoveMasterReply{}, nil
	}
	return nil, proto.ToStatus(proto.E(kind, "", "", "scripted"))
}

func (g *scriptedGroup) dial(t *testing.T) *leader.Conn {
	listener, server := bufconn.Listen(1<<16), grpc.NewServer()
	pb.RegisterMastersServer(server, g)
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	conn, err := leader.Dial("a:1", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			if address != "a:1" {
				return nil, net.ErrClosed
			}
			return listener.DialContext(ctx)
		}))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

func TestRemoveMasterRepeats(t *testing.T) {
	for _, c := range []struct {
		address string
		script  []proto.Kind
		want    proto.Kind
	}{
		{"b:1", []proto.Kind{proto.Unavailable, proto.OK}, proto.OK},
		{"b:1", []proto.Kind{proto.Unavailable, proto.NotFound}, proto.OK},
		{"b:1", []proto.Kind{proto.NotFound}, proto.NotFound},
		{"typo:1", []proto.Kind{proto.Unavailable, proto.NotFound}, proto.NotFound},
		{"b:1", []proto.Kind{proto.Busy, proto.OK}, proto.Busy},
		{"b:1", []proto.Kind{proto.Unavailable}, proto.Unavailable},
	} {
		synctest.Test(t, func(t *testing.T) {
			var out strings.Builder
			err := RemoveMaster(t.Context(), &out, (&scriptedGroup{script: c.script}).dial(t), c.address)
			if proto.KindOf(err) != c.want || (err == nil) != strings.Contains(out.String(), "is removed") {
				t.Errorf("%s answered with %v: %q, %v; want %v", c.address, c.script, &out, err, c.want)
			}
		})
	}
}

func TestMastersWithoutALeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conn := (&scriptedGroup{noLeader: "no quorum"}).dial(t)
		for asJSON, wants := range map[bool][]string{
			false: {"NO LEADER: no quorum", "UNREACHABLE", `master a:1: "disk\nfull"`},
			true:  {`"no_leader": "no quorum"`, `"lag": 0`},
		} {
			var out strings.Builder
			err := listMasters(t.Context(), &out, conn, asJSON)
			for _, want := range wants {
				if err != nil || !strings.Contains(out.String(), want) {
					t.Errorf("printed %s (%v), want %q in it", &out, err, want)
				}
			}
		}
		err := TransferLeadership(t.Context(), new(strings.Builder), conn, "b:1")
		if err == nil || !strings.Contains(err.Error(), "no quorum") {
			t.Errorf("transfer: %v", err)
		}
	})
}
