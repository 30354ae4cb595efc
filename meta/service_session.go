package meta

import (
	"fmt"
	"time"

	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/meta/leases"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

type sessionStream = grpc.BidiStreamingServer[pb.SessionRequest, pb.SessionEvent]

// Session serves one stream of a client. A session outlives its streams.
func (m *Master) Session(stream sessionStream) error {
	requests, broken := wire.Receive(stream)
	hello, err := m.awaitHello(requests, broken)
	if hello == nil {
		return err
	}
	one, err := m.greet(stream, hello)
	if one == nil || err != nil {
		return err
	}
	feed := m.sessions.Attach(one)
	if hello.Epoch != 0 { // a Welcome from a stale master would lock it out of the true one
		if err := m.freshness.Await(stream.Context()); err != nil {
			return err
		}
	}
	m.sessions.Welcome(one, hello.Levels)
	announce, unsubscribe := m.freshness.Subscribe(one.ID, hello.Levels)
	defer unsubscribe()
	if !m.sessions.IsLive(one.ID) { // a Welcome would renew its leases
		return sendExpired(stream)
	}
	m.locks.CheckGrace()
	m.leases.CheckGrace()
	full, fullChanged := m.capacity.Watch()
	if proto.LevelRangeOf(hello.Levels).Max == proto.FeatureLevel1 {
		fullChanged = nil
	}
	if err := stream.Send(m.welcome(one, full)); err != nil {
		return err
	}
	if err := sendRecalls(stream, m.leases.OutstandingRecalls(one)); err != nil {
		return err
	}
	for {
		select {
		case request := <-requests:
			if returned := request.GetReturned(); returned != nil {
				m.leases.Return(one, feed, returned)
				continue
			}
			if alive := request.GetKeepAlive(); alive.GetGoodbye() {
				m.endSession(one, goodbye, 0, 0)
				return nil
			}
			if m.leases.IgnoresRecall(one) {
				continue
			}
			if !m.sessions.KeepAlive(one) {
				return sendExpired(stream)
			}
			if err := stream.Send(&pb.SessionEvent{Event: &pb.SessionEvent_Alive{Alive: &pb.Alive{UnixNanos: m.cfg.Now().UnixNano()}}}); err != nil {
				return err
			}
		case err := <-broken:
			return wire.EndOfStream(err)
		case <-feed.Wake():
			if err := sendTurns(stream, feed); err != nil {
				return err
			}
			if err := sendRecalls(stream, m.leases.TakeRecalls(one, feed)); err != nil {
				return err
			}
		case <-announce:
			if err := stream.Send(&pb.SessionEvent{Event: &pb.SessionEvent_Position{Position: m.freshness.Position()}}); err != nil {
				return err
			}
		case <-fullChanged:
			full, fullChanged = m.capacity.Watch()
			if err := stream.Send(&pb.SessionEvent{Event: &pb.SessionEvent_Full{Full: full}}); err != nil {
				return err
			}
		case <-feed.Replaced():
			return proto.E(proto.Unavailable, "keep session alive", wire.SessionName(one.ID), "a later stream of the session took over")
		case <-one.Done():
			return sendExpired(stream)
		case <-m.stopping.Done():
			return wire.Stopping("keep session alive")
		}
	}
}

func sendExpired(stream sessionStream) error {
	return stream.Send(&pb.SessionEvent{Event: &pb.SessionEvent_Expired{Expired: &pb.Expired{}}})
}

func sendTurns(stream sessionStream, f *session.Feed) error {
	tickets, full := f.TakeLockGrants()
	if full {
		return proto.E(proto.Unavailable, "tell whose turn it is to lock", "", "the client has not listened; resume the session")
	}
	for _, ticket := range tickets {
		if err := stream.Send(&pb.SessionEvent{Event: &pb.SessionEvent_LockTurn{LockTurn: &pb.LockTurn{Ticket: ticket}}}); err != nil {
			return err
		}
	}
	return nil
}

// helloWithin is how long a new stream may take to say who it is.
const helloWithin = 10 * time.Second

// awaitHello returns the first message of a stream, or nil if none comes.
func (m *Master) awaitHello(requests <-chan *pb.SessionRequest, broken <-chan error) (*pb.Hello, error) {
	timer := time.NewTimer(helloWithin)
	defer timer.Stop()
	var hello *pb.Hello
	select {
	case request := <-requests:
		if hello = request.GetHello(); hello == nil {
			return nil, proto.E(proto.Malformed, "open session", "", "the first message must be Hello")
		}
	case err := <-broken:
		return nil, wire.EndOfStream(err)
	case <-timer.C:
		return nil, proto.E(proto.Timeout, "open session", "", "no Hello came")
	case <-m.stopping.Done():
		return nil, wire.Stopping("open session")
	}
	return hello, nil
}

// greet finds or opens the session; nil without an error when the session that was to be
// resumed is gone and the client was told.
func (m *Master) greet(stream sessionStream, hello *pb.Hello) (*session.Session, error) {
	cluster, err := proto.ParseClusterID(hello.Cluster)
	if err != nil {
		return nil, err
	}
	if cluster != (proto.ClusterID{}) && cluster != m.cluster.Cluster {
		return nil, proto.E(proto.WrongCluster, "open session", hello.Client,
			fmt.Sprintf("this is the master of cluster %v, not of %v", m.cluster.Cluster, cluster))
	}
	if err := m.freshness.CheckClient(hello); err != nil {
		return nil, err
	}
	if err := m.levels.Check("open session", hello.Client, hello.Levels); err != nil {
		return nil, err
	}
	if hello.Resume == 0 {
		return m.openSession(hello)
	}
	one := m.sessions.Find(proto.SessionID(hello.Resume))
	if one == nil {
		return nil, sendExpired(stream)
	}
	if m.leases.IgnoresRecall(one) {
		return nil, proto.E(proto.Unavailable, "resume session", wire.SessionName(one.ID), "it has kept leases that others wait for, and is about to be ended")
	}
	if !m.sessions.KeepAlive(one) { // it must not expire while its claims are restored
		return nil, sendExpired(stream)
	}
	m.sessions.RestoreOpens(one, hello)
	for _, ino := range m.sessions.Writable(one) {
		m.chains.FenceIfSuspect(ino)
	}
	if hello.Leases {
		m.leases.OpenSession(one, hello.Exclusive)
	}
	if m.sessions.IsAbsent(one) {
		m.restoreWriter(one)
	}
	if lost := m.locks.Restore(one, hello.Locks); lost > 0 {
		m.log.Warn("a client claimed locks that it cannot have", "session", one.ID, "client", one.Client, "locks", lost)
	}
	return one, nil
}

func (m *Master) openSession(hello *pb.Hello) (*session.Session, error) {
	one, err := m.sessions.Open(hello.Client)
	if err != nil {
		return nil, err
	}
	m.log.Info("session opened", "session", one.ID, "client", one.Client)
	if hello.Leases {
		m.leases.OpenSession(one, nil)
	}
	return one, nil
}

func (m *Master) welcome(one *session.Session, full bool) *pb.SessionEvent {
	return &pb.SessionEvent{Event: &pb.SessionEvent_Welcome{Welcome: &pb.Welcome{
		Session: uint64(one.ID), Cluster: m.cluster.Cluster.String(), Epoch: uint64(m.cluster.Epoch),
		TimeoutMs: uint32(m.cfg.SessionTimeout.Milliseconds()), Slots: session.Slots,
		ChunkSize: m.cluster.ChunkSize, Replicas: m.cluster.Replicas, MinReplicas: m.cluster.MinReplicas,
		LogIndex: m.store.Applied(), FeatureLevel: uint32(m.store.FeatureLevel()), Full: full,
		Root: uint64(proto.RootInode), LeaseMs: uint32(m.cfg.LeaseTime.Milliseconds()),
	}}}
}

func sendRecalls(stream sessionStream, recalls []leases.Recall) error {
	for _, r := range recalls {
		recall := &pb.Recall{Number: r.Number, Keep: pb.LeaseMode(r.Keep), Unnamed: r.Unnamed, Inodes: wire.IDs[uint64](r.Inodes)}
		if err := stream.Send(&pb.SessionEvent{Event: &pb.SessionEvent_Recall{Recall: recall}}); err != nil {
			return err
		}
	}
	return nil
}

// ChangeBehind serves a session's stream of metadata write-back.
func (m *Master) ChangeBehind(stream grpc.BidiStreamingServer[pb.ChangesBehind, pb.DurableBehind]) error {
	return m.writeback.Serve(stream)
}
