package meta

import (
	"context"
	"path"
	"time"

	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/activity"
	"github.com/distrifs/distrifs/meta/internal/aging"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/meta/internal/writeback"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// monitorServer implements pb.MonitorServer.
type monitorServer struct {
	pb.UnimplementedMonitorServer
	master *Master
}

// Activity reports the load, the recent events and the chunkservers' clocks.
func (s monitorServer) Activity(ctx context.Context, req *pb.ActivityRequest) (*pb.ActivityReply, error) {
	return s.activityFor(ctx, entryOf(ctx).Peer, req)
}

// activityFor shows the names of users' files only to an operator. peer may be nil.
func (s monitorServer) activityFor(ctx context.Context, peer *auth.Peer, req *pb.ActivityRequest) (reply *pb.ActivityReply, err error) {
	err = inTerm(s.master, func(t *term) error {
		reply = t.meter.Report()
		reply.Chunkservers = t.diskLoad.Report(t.nodes.LastAddress)
		reply.Events = s.master.events.List()
		if forOperators.allows(peer, s.master.security.Policy().Phase()) != nil {
			activity.HideUsersPaths(reply.Events)
		} else if req.NameFiles {
			nameFiles(ctx, t.eventPaths, reply.Events)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return reply, nil
}

// EndSession evicts a session and waits for its end, which expireSessions brings about even if the
// caller gives up.
func (s monitorServer) EndSession(ctx context.Context, req *pb.EndSessionRequest) (*pb.EndSessionReply, error) {
	const op, pollEvery = "end", 100 * time.Millisecond
	id := proto.SessionID(req.Session)
	return &pb.EndSessionReply{}, inTerm(s.master, func(t *term) error {
		if t.sessions.Evict(id) == nil && !t.sessions.IsEnding(id) {
			return proto.E(proto.NotFound, op, wire.SessionName(id), "there is no such session; see 'distrifs sessions list'")
		}
		for t.sessions.IsLive(id) || t.sessions.IsEnding(id) {
			select {
			case <-time.After(pollEvery):
			case <-ctx.Done():
				return proto.E(proto.Timeout, op, wire.SessionName(id), "its leases have not run out yet")
			case <-t.tasks.Done():
				return wire.Stopping(op)
			}
		}
		return nil
	})
}

// endEvicted ends the evicted sessions whose clients can no longer believe that they have them.
func (s *sessionService) endEvicted(limit state.Timeouts) {
	for _, client := range s.sessions.Evicted() {
		wait := limit.Session
		if client.UsesLeases() && s.cfg.LeaseTime > 0 {
			wait = limit.Lease
		}
		s.endSession(client, endReason{text: "an operator ended it", unrenewed: wait})
	}
}

func (t *term) sampleLoad(ctx context.Context) {
	syncx.Every(ctx, activity.Interval, nil, func() {
		t.day.Add(time.Now(), t.meter.Sample())
		t.mounts.Prune()
	})
}

// countRequest meters a call that began at the given time, if it is a client's.
func (t *term) countRequest(ctx context.Context, req any, began time.Time) {
	if _, byClient := req.(clientRequest); byClient {
		method, _ := grpc.Method(ctx)
		t.meter.Request(sessionOf(req), path.Base(method), began)
	}
}

// meteredWriteBack counts the operations of a stream. Its first message only names the session.
type meteredWriteBack struct {
	writeback.Conn
	meter   *activity.Meter
	session proto.SessionID
}

func (s *meteredWriteBack) Recv() (*pb.ChangesBehind, error) {
	batch, err := s.Conn.Recv()
	if s.session == 0 {
		s.session = proto.SessionID(batch.GetSession())
	} else {
		s.meter.WriteBack(s.session, batch.GetChanges())
	}
	return batch, err
}

// clockJump returns a recent step of the leader's clock. A clock that was wrong before the term
// began shows only against the chunkservers.
func (t *term) clockJump(nodes []*pb.NodeStatus) (seconds int64) {
	jump := t.aging.Jump()
	if jump == 0 {
		jump = t.meter.AheadOfMost(nodes)
	}
	if jump.Abs() < aging.MinJump {
		return 0
	}
	return int64(jump.Seconds())
}

// meteredHeartbeats notes the clocks of chunkservers and the load of their disks.
type meteredHeartbeats struct {
	grpc.BidiStreamingServer[pb.HeartbeatRequest, pb.NodeCommand]
	term *term
}

func (s meteredHeartbeats) Recv() (*pb.HeartbeatRequest, error) {
	beat, err := s.BidiStreamingServer.Recv()
	if node := proto.NodeID(beat.GetNode()); beat.GetUnixMs() != 0 && s.term.nodes.Connected(node) {
		s.term.meter.Clock(node, beat.UnixMs)
		s.term.diskLoad.Heartbeat(node, beat.Disks)
	}
	return beat, err
}
