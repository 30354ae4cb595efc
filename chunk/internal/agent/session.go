package agent

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/internal/boottime"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// session is one heartbeat stream to the master, with its commands. Work that is unfinished when it
// breaks is dropped: the master asks again and gets a full report.
type session struct {
	*agent
	terms
	nodes    pb.DataNodesClient
	stream   grpc.BidiStreamingClient[pb.HeartbeatRequest, pb.NodeCommand]
	answered chan struct{}       // signals a message from the master
	commands *semaphore.Weighted // bounds the commands in progress
	copies   *semaphore.Weighted // bounds the copies and encodings

	running         atomic.Int64  // commands in progress
	beats, acks     atomic.Uint64 // heartbeats begun, and acknowledged
	copied, deleted atomic.Int64  // replicas since the last logCommands
	stirred         atomic.Bool   // a replica has changed or a deletion was ordered since the last report

	mu      sync.Mutex // protects all below
	results []*pb.CommandResult
	sent    []time.Time // send times of unacknowledged heartbeats, in order

	promotions map[proto.ChunkID]chan struct{} // of background commands; see prioritize
}

// session registers and runs a session until it breaks. The error is never nil.
func (a *agent) session(ctx context.Context, conn *leader.Conn) (registered bool, err error) {
	nodes := pb.NewDataNodesClient(conn)
	t, err := a.register(ctx, conn)
	if err != nil {
		return false, err
	}
	group, ctx := errgroup.WithContext(ctx)
	stream, err := nodes.Heartbeat(ctx)
	if err != nil {
		return true, proto.FromStatus(err)
	}
	s := &session{agent: a, terms: t, nodes: nodes, stream: stream, answered: make(chan struct{}, 1), commands: semaphore.NewWeighted(maxCommands), copies: semaphore.NewWeighted(maxCopies)}
	group.Go(func() error { return s.beat(ctx) })
	group.Go(func() error { return s.receive(ctx) })
	group.Go(func() error { return s.watch(ctx) })
	group.Go(func() error { return s.reports(ctx) })
	a.background.Go(a.identity.ClearStarts)
	a.background.Go(func() { s.advance(ctx) })
	a.background.Go(func() { s.store.Drain(ctx, s.drainRate) })
	return true, group.Wait()
}

// beat sends heartbeats: one every interval, and at once when something is urgent.
func (s *session) beat(ctx context.Context) error {
	interval := min(s.heartbeat, s.deadAfter/3) // so that the lease does not end in between
	ticker := time.NewTicker(min(interval, proto.WorkingBeat))
	defer ticker.Stop()
	for {
		began := time.Now()
		request, more := s.compose(ctx)
		s.sending(boottime.Now())
		if err := s.stream.Send(request); err != nil {
			return proto.E(proto.Unavailable, "heartbeat to", s.Master, "the stream was closed")
		}
		if more {
			continue
		}
		if err := s.awaitBeat(ctx, ticker.C, began.Add(interval), slowTime(request.Disks)); err != nil {
			return err
		}
	}
}

// awaitBeat waits until the next heartbeat is due or requested. While commands are in progress,
// every tick is due, so that the waiting master sees that the server is working. So is one after a
// disk has been slow, because somebody may be asking why. slow is the slowTime of the last heartbeat.
func (s *session) awaitBeat(ctx context.Context, ticks <-chan time.Time, due time.Time, slow time.Duration) error {
	for {
		select {
		case now := <-ticks:
			if s.running.Load() > 0 || !now.Before(due) || slowTime(s.store.Disks()) >= slow+notableSlowTime {
				s.logCommands()
				return nil
			}
		case <-s.changes.Woken():
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

const notableSlowTime = 50 * time.Millisecond

// slowTime is how long the slow requests to some disks have taken so far.
func slowTime(disks []*pb.DiskStatus) (sum time.Duration) {
	for _, d := range disks {
		sum += time.Duration(d.GetCounters().GetSlowUs()) * time.Microsecond
	}
	return sum
}

// logCommands logs how many replicas were copied and deleted since the last call.
func (s *session) logCommands() {
	if copied, deleted := s.copied.Swap(0), s.deleted.Swap(0); copied+deleted > 0 {
		s.Log.Info("replicas copied and deleted at the master's request", "copied", copied, "deleted", deleted)
	}
}

// compose builds the next heartbeat; more means that not everything fitted. It waits for no disk,
// so a hung one does not keep the master from hearing about the others.
func (s *session) compose(ctx context.Context) (request *pb.HeartbeatRequest, more bool) {
	s.beats.Add(1)
	request = &pb.HeartbeatRequest{
		Node:        uint32(s.identity.Membership().Node),
		Incarnation: s.identity.Incarnation(),
		Sequence:    s.sequence.Add(1), // before the replicas are examined (L5)
		UnixMs:      time.Now().UnixMilli(),
		Chunks:      uint64(s.replicas.Count()),
		Load:        uint32(s.store.InFlight()),
		Probes:      s.Probe != nil,
		Compares:    s.Network.TrackWrites != nil,
		Trims:       true,
		Batches:     true,

		SavedIncarnation: s.identity.SavedIncarnation(),
	}
	s.mu.Lock()
	n := min(len(s.results), maxResults)
	request.Results, s.results = s.results[:n:n], s.results[n:]
	more = len(s.results) > 0
	s.mu.Unlock()
	request.Disks = s.store.Disks() // after the results, so that it shows their effect
	if s.Process != nil {
		request.Process = s.Process()
	}
	ids, left := s.changes.Take(maxChanged)
	if len(ids) > 0 {
		s.stirred.Store(true)
	}
	ctx, cancel := context.WithTimeout(ctx, busyReplicaWait)
	defer cancel()
	for _, id := range ids {
		switch state, busy := s.replicas.StateWithin(ctx, id); {
		case busy:
			s.changes.Note(id, false)                                                  // for the next heartbeat
			if last := s.replicas.LastState(id); last.GetSlow() || last.GetFailing() { // it may stay locked
				request.Changed = append(request.Changed, last)
			}
		case state != nil:
			request.Changed = append(request.Changed, state)
		default:
			request.Removed = append(request.Removed, uint64(id))
		}
	}
	return request, more || left
}

// receive handles the master's messages until the stream breaks.
func (s *session) receive(ctx context.Context) error {
	for {
		command, err := s.stream.Recv()
		if err != nil {
			return proto.FromStatus(err)
		}
		select {
		case s.answered <- struct{}{}:
		default:
		}
		for _, one := range append([]*pb.NodeCommand{command}, command.More...) {
			if err := s.handle(ctx, one); err != nil {
				return err
			}
		}
	}
}

// handle starts or carries out one command. An error ends the session.
func (s *session) handle(ctx context.Context, command *pb.NodeCommand) error {
	s.identity.Clock().Advance(command.Stamp, command.GetConfirmFence().GetBackup()) // before the lease is renewed
	if s.applySecurity(command.Security, command.Phase) && command.Command == nil && command.Id == 0 {
		return nil
	}
	switch c := command.Command.(type) {
	case *pb.NodeCommand_Acknowledge:
		s.raiseFence(c.Acknowledge.Fence) // before the lease is renewed
		s.acknowledged()
		s.store.SetTypicalLatency(time.Duration(c.Acknowledge.TypicalLatencyUs) * time.Microsecond)
		s.store.SetTypicalReadLatency(time.Duration(c.Acknowledge.TypicalReadLatencyUs) * time.Microsecond)
		if s.identity.LearnLevel(proto.FeatureLevel(c.Acknowledge.FeatureLevel)) {
			s.background.Go(s.identity.StoreLevel) // a disk may hang
		}
	case *pb.NodeCommand_Position:
		s.identity.AdvancePosition(c.Position)
	case *pb.NodeCommand_Register:
		return proto.E(proto.Unavailable, "heartbeat to", s.Master, "the master requested a new registration")
	case *pb.NodeCommand_ConfirmFence:
		s.raiseFence(c.ConfirmFence.Fence)
		s.begin(ctx, s.commands, command)
	case *pb.NodeCommand_Copy, *pb.NodeCommand_Encode, *pb.NodeCommand_Compare:
		s.begin(ctx, s.copies, command)
	default:
		if len(command.GetDeleteFreed().GetChunks()) > 0 { // a report has the master repeat what fails
			s.stirred.Store(true)
		}
		s.begin(ctx, s.commands, command)
	}
	return nil
}

// maxUnacknowledged bounds the heartbeats whose send times are remembered.
const maxUnacknowledged = 1 << 16

// sending records when a heartbeat is sent.
func (s *session) sending(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.sent) < maxUnacknowledged { // the session times out long before that
		s.sent = append(s.sent, now)
	}
}

// acknowledged renews the lease from the send time of the oldest unanswered heartbeat.
func (s *session) acknowledged() {
	s.acks.Add(1)
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.sent) > 0 {
		s.Lease.Renew(s.sent[0], s.deadAfter)
		s.sent = s.sent[1:]
	}
}

// watch ends the session when the master has been silent for too long.
func (s *session) watch(ctx context.Context) error {
	for {
		select {
		case <-s.answered:
		case <-time.After(s.deadAfter):
			return proto.E(proto.Timeout, "heartbeat to", s.Master, "no reply from the master")
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// advanceEvery is the interval between steps of the incarnation; see identity.Identity.Advance.
const advanceEvery = 5 * time.Second

// advance steps the incarnation until ctx ends, but only while the master answers: a server that is
// cut off must not overtake a copy of itself that was admitted meanwhile.
func (s *session) advance(ctx context.Context) {
	var announced uint64 // heartbeats to be acknowledged before the next step
	for syncx.SleepUntil(ctx, time.Now().Add(advanceEvery)) {
		s.store.FinishVerification()
		if s.acks.Load() >= announced && s.identity.Advance() {
			announced = s.beats.Load() + 1
			s.changes.Wake()
		}
	}
}
