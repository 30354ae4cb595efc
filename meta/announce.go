package meta

import (
	"context"

	protobuf "google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// announce returns a reply or a message of a stream as its receiver can use it. Only a server on the
// master's own host may have a loopback address, so a receiver on another host gets the host at
// which it has reached the master. Reports such as Status keep the addresses, which name the servers.
func (m *Master) announce(ctx context.Context, message any) any {
	switch message.(type) {
	case *pb.MasterView, *pb.ListMastersReply, *pb.EnrollReply, *pb.PreflightReply:
	default:
		if !m.hasLoopbackNode.Load() {
			return message
		}
	}
	route := wire.RouteOf(ctx)
	if route == "" {
		return message
	}
	translated := protobuf.Clone(message.(protobuf.Message))
	proto.EachMessage(translated.ProtoReflect(), func(part protoreflect.Message) {
		switch p := part.Interface().(type) {
		case *pb.Replica:
			p.Address = route.Address(p.Address)
		case *pb.MasterView:
			p.Addresses, p.Address, p.Leader = route.Addresses(p.Addresses), route.Address(p.Address), route.Address(p.Leader)
		case *pb.ListMastersReply:
			p.Resolved = route.IPs(p.Resolved)
		case *pb.EnrollReply:
			p.Leader = route.Address(p.Leader)
		case *pb.PreflightReply:
			p.Masters, p.Serving, p.Leader = route.Addresses(p.Masters), route.Addresses(p.Serving), route.Address(p.Leader)
		}
	})
	return translated
}
