package meta

import (
	"context"
	"time"

	"google.golang.org/grpc"
	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/internal/dial"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/membership"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// reasonEvery is how often Watch looks for changes that are not signaled: of the explanation while
// there is no leader, and the end of a restore.
const reasonEvery = 500 * time.Millisecond

// mastersServer implements pb.MastersServer.
type mastersServer struct {
	pb.UnimplementedMastersServer
	master *Master
}

// Watch tells a peer whether this master leads. That is only a hint: each reply is checked itself.
func (s mastersServer) Watch(req *pb.WatchMastersRequest, stream grpc.ServerStreamingServer[pb.MasterView]) error {
	m := s.master
	watcher := m.watcherOf(stream.Context(), req)
	defer m.watchers.Add(watcher)()
	if watcher.Chunkserver && m.usesResolver {
		dial.Names.Prefetch(req.Address, wire.OriginOf(stream.Context()).Host) // for List, in case DNS fails
	}
	if watcher.Restored != 0 {
		m.checkWitnesses()
	}
	for sent := (*pb.MasterView)(nil); ; {
		changed := m.node.Changed()
		t, termChanged := m.currentTerm()
		group := m.node.View()
		view := &pb.MasterView{Cluster: m.cluster.String(), Addresses: membership.Addresses(group), Address: group.Find(group.Self).Address}
		view.Leader = group.Find(group.Leader).Address
		var again <-chan time.Time
		if view.Serving = t != nil && !syncx.IsClosed(t.store.Leadership().Done()); view.Serving {
			if view.Epoch = uint64(t.epoch); m.store.LastRestore().Pending {
				view.Epoch, again = 0, time.After(reasonEvery)
			}
		} else if view.Reason = group.WhyNotServing(); group.Leader == 0 {
			again = time.After(reasonEvery)
		}
		if !protobuf.Equal(view, sent) {
			if err := stream.Send(view); err != nil {
				return err
			}
			sent = view
		}
		select {
		case <-changed:
		case <-termChanged:
		case <-again:
		case <-stream.Context().Done():
			return nil
		case <-m.tasks.Done():
			return wire.Stopping("")
		}
	}
}

// List describes the members.
func (s mastersServer) List(_ context.Context, req *pb.ListMastersRequest) (*pb.ListMastersReply, error) {
	view := s.master.node.View()
	reply := &pb.ListMastersReply{Cluster: s.master.cluster.String(), Masters: membership.Status(view, s.master.ownAddress())}
	reply.Resolved = dial.Names.Hint(req.GetResolve())
	if view.Leader == 0 {
		reply.NoLeader = view.WhyNotServing()
	}
	return reply, nil
}

// Join admits a master, unless this one is stale.
func (s mastersServer) Join(ctx context.Context, req *pb.JoinMasterRequest) (reply *pb.JoinMasterReply, err error) {
	err = inTerm(s.master, func(t *term) (err error) {
		if err = t.freshness.Await(ctx); err == nil {
			err = t.security.CheckTrusted(entryOf(ctx).Peer)
		}
		if err == nil {
			s.master.security.NoteMember(req.Member, entryOf(ctx).Peer) // it may be that of the member it replaces
			reply, err = t.members.Join(ctx, req, wire.OriginOf(ctx))
		}
		if err == nil {
			_ = t.followGroup(ctx) // it has joined all the same, and keepFollowingGroup tries again
		}
		return about(err, "admit master", req.Address)
	})
	return reply, err
}

// Remove takes a member out of the group, and revokes its identity.
func (s mastersServer) Remove(ctx context.Context, req *pb.RemoveMasterRequest) (reply *pb.RemoveMasterReply, err error) {
	err = inTerm(s.master, func(t *term) (err error) {
		reply, err = t.removeMaster(ctx, s.master.security, req.Address)
		return about(err, "remove master", req.Address)
	})
	return reply, err
}

// Transfer moves the leadership.
func (s mastersServer) Transfer(ctx context.Context, req *pb.TransferLeaderRequest) (*pb.TransferLeaderReply, error) {
	if view := s.master.node.View(); view.Find(view.Self).Address == req.Address {
		s.master.node.AskToLead()
	}
	return &pb.TransferLeaderReply{}, inTerm(s.master, func(t *term) error {
		return about(t.members.Transfer(ctx, req.Address), "transfer the leadership to", req.Address)
	})
}

// about names the operator's request in an error, which may be nil.
func about(err error, op, address string) error {
	if err == nil {
		return nil
	}
	return proto.E(proto.KindOf(err), op, address, proto.ToFailure(err).Detail)
}
