package meta

import (
	"net"
	"testing"

	"google.golang.org/grpc/peer"
	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/proto/pb"
)

func TestNoLoopbackIsAnnouncedToAnotherHost(t *testing.T) {
	messages := func(host, own string) []protobuf.Message {
		one, other := net.JoinHostPort(host, "1"), "10.0.0.3:1"
		return []protobuf.Message{
			&pb.ListMastersReply{Resolved: []string{own, "10.0.0.3"}, Masters: []*pb.MasterStatus{{Address: "127.0.0.1:1"}}},
			&pb.MasterView{Addresses: []string{one, "server1:1"}, Address: one, Leader: one},
			&pb.EnrollReply{Leader: one},
			&pb.PreflightReply{Leader: one, Masters: []string{one}, Serving: []string{one, other}},
			&pb.ChunkLocation{Chain: []*pb.Replica{{Address: one}, {Address: other}, {}}},
		}
	}
	m := &Master{}
	m.hasLoopbackNode.Store(true)
	for _, host := range []string{"127.0.0.1", "::1", "localhost"} {
		local := messages(host, "127.0.1.1")
		for caller, want := range map[string][]protobuf.Message{"10.0.0.2": messages("10.0.0.1", "10.0.0.1"), "10.0.0.1": local, "127.0.0.1": local} {
			ctx := peer.NewContext(t.Context(), &peer.Peer{
				Addr: &net.TCPAddr{IP: net.ParseIP(caller)}, LocalAddr: &net.TCPAddr{IP: net.ParseIP("10.0.0.1")},
			})
			for i, sent := range messages(host, "127.0.1.1") {
				if got := m.announce(ctx, sent).(protobuf.Message); !protobuf.Equal(got, want[i]) || !protobuf.Equal(sent, local[i]) {
					t.Errorf("%s got %v for %v", caller, got, sent)
				}
			}
		}
	}
}
