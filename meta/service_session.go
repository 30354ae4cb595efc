package meta

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/meta/internal/access"
	"github.com/distrifs/distrifs/meta/internal/activity"
	"github.com/distrifs/distrifs/meta/internal/chain"
	"github.com/distrifs/distrifs/meta/internal/coherence"
	"github.com/distrifs/distrifs/meta/internal/datanode"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/feature"
	"github.com/distrifs/distrifs/meta/internal/freshness"
	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/timeouts"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/meta/internal/writeback"
	"github.com/distrifs/distrifs/meta/leases"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// sessionService opens, resumes and ends sessions, and lets a client reclaim the work of its
// expired one.
type sessionService struct {
	*requests
	cfg         *Config
	cluster     state.Config
	stopping    <-chan struct{}
	hardToReach func() bool
	meter       *activity.Meter
	mounts      *activity.Mounts
	disks       *activity.Disks

	timeouts   *timeouts.Keeper
	ages       func() state.Ages
	tombstones *session.Tombstones
	locks      *coherence.Locks
	writeback  *writeback.Service
	chains     *chain.Manager
	freshness  *freshness.Guard
	levels     *feature.Levels
	capacity   *datanode.Capacity
}

type sessionStream = grpc.BidiStreamingServer[pb.SessionRequest, pb.SessionEvent]

// helloTimeout is how long a new stream may take to send its Hello.
const helloTimeout = 10 * time.Second

// errExpired ends a stream with the event Expired instead of an error.
var errExpired = errors.New("session expired")

func (s *sessionService) Session(stream sessionStream) error {
	err := s.serve(stream)
	if err == errExpired {
		return stream.Send(&pb.SessionEvent{Event: &pb.SessionEvent_Expired{Expired: &pb.Expired{}}})
	}
	return err
}

func (s *sessionService) serve(stream sessionStream) error {
	messages, broken := wire.Receive(stream)
	hello, err := s.awaitHello(messages, broken)
	if hello == nil {
		return err
	}
	who := access.From(stream.Context())
	client, keptLocks, err := s.establish(who, hello)
	if err != nil {
		return err
	}
	if err := s.guardDiskCaches(stream.Context(), client, hello); err != nil {
		return proto.E(proto.Unavailable, "open session", wire.SessionName(client.ID), err.Error())
	}
	s.quotas.Resuming(client.ID)
	if err := s.footprints.OpenSession(client); client.Ended() {
		return errExpired
	} else if err != nil {
		return proto.E(proto.Unavailable, "resume session", wire.SessionName(client.ID), err.Error())
	}
	feed := s.sessions.Attach(client)
	if hello.ReportsLocks {
		feed.AcceptLockQueries()
	}
	if hello.Epoch != 0 { // a Welcome from a stale master would lock it out of the true one
		if err := s.freshness.Await(stream.Context()); err != nil {
			return err
		}
	}
	s.sessions.Welcome(client, hello.Levels)
	announce, unsubscribe := s.freshness.Subscribe(client.ID)
	defer unsubscribe()
	if client.Ended() { // a Welcome would renew its leases
		return errExpired
	}
	creditRecalled := s.quotas.Attach(client)
	s.checkGrace()
	borrows := hello.Leases && proto.LevelRangeOf(hello.Levels).Max >= proto.FeatureLevel17
	if borrows {
		defer s.capacity.Borrow()()
	}
	disksFull, headroom, spaceChanged := s.capacity.Watch()
	full := disksFull || s.store.MemoryFull()
	sendFull := func() error { // then writes wait for their chunks, which may be refused
		was := full
		if full = disksFull || s.store.MemoryFull(); full == was {
			return nil
		}
		return stream.Send(&pb.SessionEvent{Event: &pb.SessionEvent_Full{Full: full}})
	}
	if err = stream.Send(s.welcome(who, client, full, headroom, keptLocks)); err == nil {
		err = s.sendRecalls(stream, client, s.leases.OutstandingRecalls(client))
	}
	if err == nil {
		err = s.sendSizes(stream, client, feed)
	}
	var polled <-chan struct{} // nil unless it is a mount
	for err == nil {
		select {
		case message := <-messages:
			s.meter.KeepAlive(client.ID, message.GetKeepAlive())
			if answer := message.GetReturned(); answer != nil {
				if who.Restricted() {
					s.store.Read(func(st *state.State) { who.ConfineReturned(st, answer) })
				}
				s.leases.Return(client, feed, answer)
				s.footprints.Recalled(client)
			} else if report := message.GetLockReport(); report != nil {
				feed.AnswerLockQuery(report)
			} else if ino := message.GetSizeTaken(); ino != 0 {
				s.sessions.SizeTaken(client, feed, proto.InodeID(ino))
			} else if message.GetKeepAlive().GetGoodbye() {
				if !s.endSession(client, goodbye) {
					return proto.E(proto.Unavailable, "end session", wire.SessionName(client.ID), "its end could not be logged")
				}
				return nil
			} else {
				if message.GetKeepAlive().GetTakesSizes() {
					client.TakeSizes()
				}
				var control *pb.MountControl
				if mount := message.GetKeepAlive().GetMount(); mount != nil {
					control, polled = s.mounts.KeepAlive(client.ID, mount)
					control.SlowDisks = s.disks.Slow(mount)
				}
				if err = sendFull(); err == nil {
					err = s.keepAlive(stream, client, control)
				}
			}
		case <-polled:
			err = stream.Send(&pb.SessionEvent{Event: &pb.SessionEvent_Poll{Poll: true}})
		case err := <-broken:
			return wire.EndOfStream(err)
		case <-feed.Wake():
			if err = sendLockGrants(stream, feed); err == nil {
				err = s.sendRecalls(stream, client, s.leases.TakeRecalls(client, feed))
			}
			if err == nil {
				err = s.sendSizes(stream, client, feed)
			}
			if err == nil && feed.TakeLockQuery() {
				err = stream.Send(&pb.SessionEvent{Event: &pb.SessionEvent_LockQuery{LockQuery: &pb.LockQuery{}}})
			}
		case <-creditRecalled:
			err = s.sendCreditRecall(stream, client.ID)
		case <-announce:
			err = stream.Send(&pb.SessionEvent{Event: &pb.SessionEvent_Position{Position: s.freshness.Position()}})
		case <-spaceChanged:
			had := headroom
			disksFull, headroom, spaceChanged = s.capacity.Watch()
			if err = sendFull(); err == nil && borrows && headroom != had {
				err = stream.Send(&pb.SessionEvent{Event: &pb.SessionEvent_Headroom{Headroom: headroom}})
			}
		case <-feed.Replaced():
			return proto.E(proto.Unavailable, "keep session alive", wire.SessionName(client.ID), "a later stream of the session took over")
		case <-client.Done():
			return errExpired
		case <-s.stopping:
			return wire.Stopping("keep session alive")
		}
	}
	return err
}

// awaitHello returns the first message of a stream, or nil if none comes.
func (s *sessionService) awaitHello(messages <-chan *pb.SessionRequest, broken <-chan error) (*pb.Hello, error) {
	select {
	case message := <-messages:
		if hello := message.GetHello(); hello != nil {
			return hello, nil
		}
		return nil, proto.E(proto.Malformed, "open session", "", "the first message must be Hello")
	case err := <-broken:
		return nil, wire.EndOfStream(err)
	case <-time.After(helloTimeout):
		return nil, proto.E(proto.Timeout, "open session", "", "no Hello was received")
	case <-s.stopping:
		return nil, wire.Stopping("open session")
	}
}

// establish opens or resumes the session of a Hello.
func (s *sessionService) establish(who *access.Caller, hello *pb.Hello) (client *session.Session, keptLocks bool, err error) {
	if err = s.checkHello(who, hello); err != nil {
		return nil, false, err
	}
	if hello.Resume == 0 {
		return s.open(who, hello)
	}
	client, err = s.resume(who, hello)
	return client, false, err
}

func (s *sessionService) checkHello(who *access.Caller, hello *pb.Hello) error {
	cluster, err := proto.ParseClusterID(hello.Cluster)
	if err != nil {
		return err
	}
	if cluster != (proto.ClusterID{}) && cluster != s.cluster.Cluster {
		return proto.E(proto.WrongCluster, "open session", hello.Client,
			fmt.Sprintf("this is the master of cluster %v, not of %v", s.cluster.Cluster, cluster))
	}
	if who.Restricted() {
		if err := s.freshness.CheckRestricted(hello); err != nil {
			return err
		}
	}
	if err := s.freshness.CheckClient(hello); err != nil {
		return err
	}
	return s.levels.Check("client", hello.Levels)
}

func (s *sessionService) open(who *access.Caller, hello *pb.Hello) (client *session.Session, keptLocks bool, err error) {
	predecessors := s.sessions.Predecessors(who, hello)
	if client, err = s.sessions.OpenFor(who, hello); err != nil {
		return nil, false, err
	}
	if hello.TakesSizes {
		client.TakeSizes()
	}
	if keptLocks, err = s.replace(who, client, predecessors, hello); err != nil {
		return nil, false, err
	}
	for _, abandoned := range s.sessions.Abandoned(client) {
		if !s.endSession(abandoned, goodbye) {
			return nil, false, proto.E(proto.Unavailable, "end session", wire.SessionName(abandoned.ID), "its end could not be logged")
		}
	}
	if client.Ended() {
		return nil, false, errExpired
	}
	event.Routine(s.cfg.Logger, "session opened", "session", client.ID, "client", client.Client)
	if hello.Leases {
		s.leases.OpenSession(client, nil)
	}
	return client, keptLocks, nil
}

// replace expires the session of a crashed mount, so that nobody waits out its leases. The new one
// first gets the opens, which keep unlinked files, and the locks, and its footprint covers them.
func (s *sessionService) replace(who *access.Caller, client *session.Session, predecessors []*session.Session, hello *pb.Hello) (keptLocks bool, err error) {
	id, stated := proto.SessionID(hello.Replaces), len(hello.Locks)
	if id == 0 || id == client.ID || slices.Contains(s.sessions.Abandoned(client), client) {
		return false, nil
	}
	if who.Restricted() {
		s.store.Read(func(st *state.State) { who.ConfineHello(st, hello) })
	}
	for _, dead := range predecessors {
		s.sessions.InheritPushes(client, dead)
	}
	s.sessions.RestoreOpens(client, hello)
	s.leases.NoteWriteBack(client, hello)
	if stated > 0 && len(predecessors) > 0 {
		if keptLocks = len(hello.Locks) == stated && s.locks.Inherit(client, predecessors, hello.Locks); keptLocks {
			err = s.footprints.OpenSession(client)
		} else if slices.ContainsFunc(predecessors, (*session.Session).Ended) {
			// It ended just now. The next attempt must not take this session for the locks' holder.
			s.endSession(client, goodbye)
			err = proto.SessionExpired
		}
	}
	if err != nil {
		return false, proto.E(proto.Unavailable, "take over the locks of", wire.SessionName(id), err.Error())
	}
	if dead := s.sessions.FindFor(who, id); dead != nil && !s.endSession(dead, endReason{text: "its process has crashed"}) {
		return false, proto.E(proto.Unavailable, "end session", wire.SessionName(id), "its end could not be logged")
	}
	return keptLocks, nil
}

// resume restores a session's opens from its Hello and, on its first stream of this term, also its
// leases, uncommitted chunks and locks.
func (s *sessionService) resume(who *access.Caller, hello *pb.Hello) (*session.Session, error) {
	client := s.sessions.FindFor(who, proto.SessionID(hello.Resume))
	switch {
	case client == nil:
		return nil, errExpired
	case client.Evicted():
		return nil, proto.E(proto.Unavailable, "resume session", wire.SessionName(client.ID), "an operator is ending it")
	case s.ignoresRecall(client):
		return nil, proto.E(proto.Unavailable, "resume session", wire.SessionName(client.ID),
			"it has ignored a lease recall and is about to expire")
	case !s.sessions.KeepAlive(client): // it must not expire while its state is restored
		return nil, errExpired
	}
	if who.Restricted() {
		s.store.Read(func(st *state.State) { who.ConfineHello(st, hello) })
	}
	if err := errors.Join(s.sessions.Bind(client, who), s.sessions.ClearSilence(client)); err != nil {
		return nil, proto.E(proto.Unavailable, "resume session", wire.SessionName(client.ID), err.Error())
	}
	if hello.TakesSizes {
		client.TakeSizes()
	}
	s.sessions.RestoreOpens(client, hello)
	for _, ino := range s.sessions.Writable(client) {
		s.chains.FenceIfSuspect(ino)
	}
	if hello.Leases {
		s.leases.OpenSession(client, hello)
	}
	if s.sessions.IsAbsent(client) {
		s.restoreWriter(client)
	}
	s.leases.NoteWriteBack(client, hello)
	if lost := s.locks.Restore(client, hello.Locks); lost > 0 {
		s.cfg.Logger.WarnContext(event.Says("{client} has lost {locks} of the locks of session {session}"),
			"a client reclaimed locks that cannot be granted",
			"session", client.ID, "client", client.Client, "locks", lost)
	}
	return client, nil
}

// restoreWriter makes a session the writer of its files' uncommitted chunks, which distinguishes
// them from those of sessions that never resume.
func (s *sessionService) restoreWriter(client *session.Session) {
	files := s.leases.Exclusive(client)
	if !client.UsesLeases() {
		files = s.sessions.Writable(client)
	}
	for _, ino := range files {
		s.store.Read(func(st *state.State) {
			st.FileChunks(ino, 0, math.MaxInt, func(c state.Chunk) bool {
				if !c.Committed {
					s.chains.AddWriter(c.ID, client.ID)
				}
				return true
			})
		})
	}
}

func (s *sessionService) checkGrace() {
	s.locks.CheckGrace()
	s.leases.CheckGrace()
}

// ignoresRecall reports whether a session must expire for an unanswered recall. It need not while
// the master itself holds up the answer, because the expiry would drop the held operations.
func (s *sessionService) ignoresRecall(client *session.Session) bool {
	late := s.leases.IgnoresRecall(client) || s.quotas.IgnoresRecall(client.ID)
	return late && !s.writeback.StalledWithin(client.ID, coherence.RecallTimeout)
}

// keepAlive answers a keepalive, which renews the session's leases.
func (s *sessionService) keepAlive(stream sessionStream, client *session.Session, control *pb.MountControl) error {
	switch {
	case client.Evicted() || s.ignoresRecall(client):
		return nil
	case !s.sessions.KeepAlive(client):
		return errExpired
	case client.HasDiskCache():
		_ = s.leases.PrepareOffers(client) // the next keepalive tries again
	}
	return stream.Send(&pb.SessionEvent{Event: &pb.SessionEvent_Alive{Alive: &pb.Alive{UnixNanos: s.cfg.Now().UnixNano(), Mount: control}}})
}

func (s *sessionService) welcome(who *access.Caller, client *session.Session, full bool, headroom *pb.Headroom, keptLocks bool) *pb.SessionEvent {
	return &pb.SessionEvent{Event: &pb.SessionEvent_Welcome{Welcome: &pb.Welcome{
		Session: uint64(client.ID), Cluster: s.cluster.Cluster.String(), Epoch: uint64(s.cluster.Epoch),
		TimeoutMs: uint32(s.cfg.SessionTimeout.Milliseconds()), LeaseMs: uint32(s.cfg.LeaseTime.Milliseconds()),
		ChunkSize: s.cluster.ChunkSize, Replicas: uint32(s.capacity.Default().Replicas), MinReplicas: uint32(s.capacity.Default().MinReplicas),
		LogIndex: s.store.Applied(), FeatureLevel: uint32(s.store.FeatureLevel()),
		Slots: session.Slots, Root: uint64(who.Root()), Export: who.Export, Full: full, Headroom: headroom, Quotas: s.quotas.Enabled(), Totals: s.quotas.Totals(),
		KeptLocks: keptLocks, EpochEnds: s.epochEnds(client),
	}}}
}

func sendLockGrants(stream sessionStream, feed *session.Feed) error {
	tickets, overflow := feed.TakeLockGrants()
	if overflow {
		return proto.E(proto.Unavailable, "send lock grants", "", "the client is not reading its stream; resume the session")
	}
	for _, ticket := range tickets {
		if err := stream.Send(&pb.SessionEvent{Event: &pb.SessionEvent_LockTurn{LockTurn: &pb.LockTurn{Ticket: ticket}}}); err != nil {
			return err
		}
	}
	return nil
}

func (s *sessionService) sendRecalls(stream sessionStream, client *session.Session, recalls []leases.Recall) error {
	for _, r := range recalls {
		recall := &pb.Recall{Number: r.Number, Keep: pb.LeaseMode(r.Keep), Unnamed: r.Unnamed, Inodes: wire.IDs[uint64](r.Inodes)}
		recall.Changing = s.leases.Changing(client, r)
		if err := stream.Send(&pb.SessionEvent{Event: &pb.SessionEvent_Recall{Recall: recall}}); err != nil {
			return err
		}
	}
	return nil
}

func (s *sessionService) sendSizes(stream sessionStream, client *session.Session, feed *session.Feed) error {
	for _, size := range s.sessions.TakePushes(client, feed) {
		if err := stream.Send(&pb.SessionEvent{Event: &pb.SessionEvent_Size{Size: size}}); err != nil {
			return err
		}
	}
	return nil
}
