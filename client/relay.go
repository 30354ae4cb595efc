package client

import (
	"context"

	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Relay makes a call that a user of a mount has asked for, as cred and confined to what cred can
// reach from the directory top. It replaces the caller and the top that the request names.
func (c *Client) Relay(ctx context.Context, cred Cred, top proto.InodeID, req *pb.RelayRequest) (*pb.RelayReply, error) {
	below := func(p *pb.TrashPlace) *pb.TrashPlace { return &pb.TrashPlace{Top: uint64(top), Path: p.GetPath()} }
	if req.GetInspect().GetVolume() {
		c.awaitReleases(ctx) // an unlinked file counts until the master knows that it is closed
	}
	return session.Call(ctx, c.sessions, c.effective(cred), "relay a call in", wire.InodeName(top), func(ctx context.Context, who *pb.Caller) (_ *pb.RelayReply, err error) {
		reply := &pb.RelayReply{}
		switch call := req.Call.(type) {
		case *pb.RelayRequest_Inspect:
			call.Inspect.Caller, call.Inspect.Place = who, below(call.Inspect.Place)
			reply.Inspect, err = pb.NewSelfServiceClient(c.conn).Inspect(ctx, call.Inspect)
		case *pb.RelayRequest_ListTrash:
			call.ListTrash.Caller, call.ListTrash.Place = who, below(call.ListTrash.Place)
			reply.ListTrash, err = pb.NewTrashClient(c.conn).ListTrash(ctx, call.ListTrash)
		case *pb.RelayRequest_PreviewUntrash:
			call.PreviewUntrash.Caller, call.PreviewUntrash.Place = who, below(call.PreviewUntrash.Place)
			reply.Untrash, err = pb.NewPreviewsClient(c.conn).PreviewUntrash(ctx, call.PreviewUntrash)
		case *pb.RelayRequest_Untrash:
			call.Untrash.Caller, call.Untrash.Place = who, below(call.Untrash.Place)
			reply.Untrash, err = pb.NewSelfServiceClient(c.conn).UntrashBelow(ctx, call.Untrash)
		default:
			err = proto.E(proto.NotSupported, "", "", "the mount does not know this call; upgrade it")
		}
		return reply, err
	})
}
