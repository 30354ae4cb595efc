package registry

import (
	"context"
	"fmt"
	"time"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// maxQueue is how many commands may wait for a stream.
const maxQueue = 4096

// Stream is the standing connection to a chunkserver. Whoever serves it sends what
// comes out of Commands, until Done.
type Stream struct {
	commands chan *pb.NodeCommand
	done     chan struct{}
	pending  map[uint64]*pending // orders by id; protected by Registry.mu
}

// pending is an order whose result is awaited.
type pending struct {
	chunk  proto.ChunkID // 0: many, of which the heartbeats tell
	result chan outcome  // has room for one
	query  bool
}

type outcome struct {
	result *pb.CommandResult
	err    error
}

// Commands gives what is to be sent, in order.
func (s *Stream) Commands() <-chan *pb.NodeCommand { return s.commands }

// Done is closed when the stream has been replaced or its chunkserver declared dead.
func (s *Stream) Done() <-chan struct{} { return s.done }

// Connect begins a stream; one that stands already ends. Unavailable: the chunkserver
// has to register first.
func (r *Registry) Connect(id proto.NodeID, incarnation uint64) (*Stream, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := r.nodes[id]
	if n == nil || !n.registered() || n.incarnation != incarnation {
		return nil, proto.E(proto.Unavailable, "heartbeat", nodeName(id), "this incarnation is not registered with this master")
	}
	n.close()
	n.stream = &Stream{commands: make(chan *pb.NodeCommand, maxQueue), done: make(chan struct{}), pending: map[uint64]*pending{}}
	n.hear(r.opts.Now())
	return n.stream, nil
}

// Disconnect ends a stream, and tells whether it still stood.
func (r *Registry) Disconnect(id proto.NodeID, s *Stream) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := r.nodes[id]
	stood := n != nil && n.stream == s
	if stood {
		n.close()
	}
	return stood
}

// close needs mu.
func (n *node) close() {
	s := n.stream
	if s == nil {
		return
	}
	n.stream = nil
	close(s.done)
	for _, p := range s.pending {
		p.result <- outcome{err: proto.E(proto.Unavailable, "send command to", nodeName(n.id), "the connection broke")}
	}
	s.pending = nil
}

// maxSilence is how long a chunkserver with an order may say nothing: it sends a heartbeat each
// proto.WorkingBeat then. Somebody may be waiting, and cannot until it counts as dead.
const maxSilence = 4 * proto.WorkingBeat

// Order sends a command and waits for its result. The replica's state afterwards is
// in the registry when it returns. Unavailable: the chunkserver is not connected, says nothing, or
// does not keep up.
func (r *Registry) Order(ctx context.Context, id proto.NodeID, chunk proto.ChunkID, command *pb.NodeCommand) (*pb.ReplicaState, error) {
	result, err := r.Execute(ctx, id, chunk, command)
	return result.GetState(), err
}

// Execute is Order that returns the whole result, also of a command that has failed.
func (r *Registry) Execute(ctx context.Context, id proto.NodeID, chunk proto.ChunkID, command *pb.NodeCommand) (*pb.CommandResult, error) {
	p := &pending{chunk: chunk, result: make(chan outcome, 1), query: command.GetQuery() != nil}
	stream, err := r.send(id, p, command)
	if err != nil {
		return nil, err
	}
	silence := time.NewTimer(maxSilence)
	defer silence.Stop()
	for {
		select {
		case o := <-p.result:
			return o.result, o.err
		case <-silence.C:
			left, mute := r.listen(id)
			if !mute {
				silence.Reset(left)
				continue
			}
			err = proto.E(proto.Unavailable, "send command to", nodeName(id), "it is not responding")
		case <-ctx.Done():
			err = &proto.Error{Kind: proto.Timeout, Op: "send command to", Subject: nodeName(id), Err: context.Cause(ctx)}
		}
		r.mu.Lock()
		delete(stream.pending, command.Id)
		r.mu.Unlock()
		return nil, err
	}
}

// listen tells whether a chunkserver that has orders says nothing, or for how long it may go on so.
func (r *Registry) listen(id proto.NodeID) (left time.Duration, mute bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	n, now := r.nodes[id], r.opts.Now()
	left = maxSilence - min(now.Sub(n.asked), now.Sub(n.heard))
	n.mute = n.mute || left <= 0
	return left, n.mute
}

func (r *Registry) send(id proto.NodeID, p *pending, command *pb.NodeCommand) (*Stream, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := r.nodes[id]
	if n == nil || n.stream == nil {
		return nil, proto.E(proto.Unavailable, "send command to", nodeName(id), "not connected")
	}
	if n.mute {
		return nil, proto.E(proto.Unavailable, "send command to", nodeName(id), "it is not responding")
	}
	if len(n.stream.pending) == 0 {
		n.asked = r.opts.Now()
	}
	r.orderID++
	command.Id = r.orderID
	select {
	case n.stream.commands <- command:
		n.stream.pending[command.Id] = p
		return n.stream, nil
	default:
		return nil, proto.E(proto.Unavailable, "send command to", nodeName(id), "its command queue is full")
	}
}

// finish takes the result of an order in. Needs mu.
func (r *Registry) finish(n *node, result *pb.CommandResult, view Chunks, sequence uint64) *Stray {
	var p *pending
	if n.stream != nil {
		p = n.stream.pending[result.Id]
		delete(n.stream.pending, result.Id)
	}
	var found *Stray
	err := proto.FromFailure(result.Failure)
	switch {
	case result.State != nil:
		found = r.learn(n, result.State, view, sequence)
	case p != nil && p.chunk != 0 && (err == nil || proto.KindOf(err) == proto.NoReplica):
		r.set(n, p.chunk, r.live(view, p.chunk), Replica{}) // deleted, or was never there
		n.touched[proto.BucketOf(p.chunk, Buckets)] = sequence
	}
	if p != nil && p.query && err == nil {
		n.noteQueried(p.chunk)
		r.notify(r.live(view, p.chunk))
		n.noteLength(p.chunk, result.State.GetLength())
	}
	if p != nil {
		p.result <- outcome{result: result, err: err}
	}
	return found
}

// maxQueried bounds node.queried. A chunk that is forgotten is queried again.
const maxQueried = 1 << 16

// noteQueried needs mu.
func (n *node) noteQueried(id proto.ChunkID) {
	if n.known {
		return
	}
	if n.queried == nil || len(n.queried) >= maxQueried {
		n.queried = map[proto.ChunkID]struct{}{}
	}
	n.queried[id] = struct{}{}
}

// knows reports whether the registry's view of a chunk on n is complete. It needs mu.
func (n *node) knows(id proto.ChunkID) bool {
	_, queried := n.queried[id]
	return (n.known || queried) && !n.claimed(id)
}

// presumed reports whether only the log says what n holds of a chunk. It needs mu.
func (n *node) presumed(id proto.ChunkID, held Replica) bool {
	return n.alive && n.registered() && held.Version == 0 && (n.claimed(id) || !n.reported && !n.knows(id))
}

// learn takes the state of one replica in, and returns it when no live chunk of ours
// is behind it. Needs mu.
func (r *Registry) learn(n *node, s *pb.ReplicaState, view Chunks, sequence uint64) *Stray {
	id := proto.ChunkID(s.Chunk)
	if sequence != 0 {
		n.touched[proto.BucketOf(id, Buckets)] = sequence
	}
	now := replicaOf(s)
	if now.Version == 0 {
		return nil // no replica has it
	}
	c := r.live(view, id)
	before := r.holds(n, id, c)
	if before.Accused && before.Version == now.Version {
		now.Accused = true // until it was replaced
	}
	r.set(n, id, c, now)
	if c != nil || before == now && view.Fate(id) != state.Freed {
		return nil
	}
	return &Stray{Node: n.id, Alive: n.alive, Chunk: id, Replica: now}
}

// replicaOf is what a chunkserver says of a replica.
func replicaOf(s *pb.ReplicaState) Replica {
	return Replica{
		Version: proto.Version(s.Version), Unclean: s.Unclean, Corrupt: s.Corrupt, Complete: s.Complete, Broken: s.Broken,
		Torn: s.Torn, Copied: s.Copied, Outdated: s.Outdated, Slow: s.Slow, Failing: s.Failing, Unverified: s.Unverified,
	}
}

func nodeName(id proto.NodeID) string { return fmt.Sprintf("chunkserver %d", id) }
