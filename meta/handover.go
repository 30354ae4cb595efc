package meta

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Events, the day's load and logins survive a failover because every master follows every other.
// They are not logged: events matter most when the log is full or has no quorum, and strangers can
// cause them.

// handoverPause batches the events of a flood.
const handoverPause = 20 * time.Millisecond

var followAgain = backoff.Policy{Min: 250 * time.Millisecond, Max: 5 * time.Second}

// handoverServer implements pb.HandoverServer.
type handoverServer struct {
	pb.UnimplementedHandoverServer
	master *Master
}

// Follow streams this master's events and logins to another.
func (s handoverServer) Follow(req *pb.FollowRequest, stream grpc.ServerStreamingServer[pb.FollowReply]) error {
	m := s.master
	if req.Group == 0 || req.Group != m.store.Group().Identity().Group {
		return proto.E(proto.WrongCluster, "follow", "", "this master is not in that group")
	}
	var cursor uint64
	var loginsChanged, eventsChanged, dayChanged <-chan struct{} // nil: that part is to be sent
	for ; ; time.Sleep(handoverPause) {
		reply := &pb.FollowReply{}
		if reply.Events, cursor, eventsChanged = m.events.Since(cursor); loginsChanged == nil {
			reply.Logins, loginsChanged = m.logins.Share()
		}
		if dayChanged == nil {
			reply.Day, dayChanged = m.day.Share()
		}
		if err := stream.Send(reply); err != nil {
			return err
		}
		select {
		case <-eventsChanged:
		case <-loginsChanged:
			loginsChanged = nil
		case <-dayChanged:
			dayChanged = nil
		case <-stream.Context().Done():
			return nil
		case <-m.tasks.Done():
			return wire.Stopping("follow")
		}
	}
}

// follow takes in the events and logins of the master at the other end of conn until ctx ends.
func (m *Master) follow(ctx context.Context, conn *grpc.ClientConn) {
	for delays := followAgain.Start(); ctx.Err() == nil; _ = delays.Wait(ctx) {
		stream, err := pb.NewHandoverClient(conn).Follow(ctx, &pb.FollowRequest{Group: m.store.Group().Identity().Group}, grpc.WaitForReady(true))
		for err == nil {
			var reply *pb.FollowReply
			if reply, err = stream.Recv(); err == nil {
				delays.Reset()
				m.events.Learn(reply.Events)
				m.day.Learn(time.Now(), reply.Day)
				if !m.security.IsOpen() { // or the peer may have proven nothing
					m.logins.Learn(reply.Logins)
				}
			}
		}
	}
}

// name is the address under which operators know this master.
func (m *Master) name() string {
	view := m.node.View()
	return cmp.Or(view.Find(view.Self).Address, m.ownAddress())
}
