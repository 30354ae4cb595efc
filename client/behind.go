package client

import (
	"context"
	"math"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/internal/again"
	"github.com/distrifs/distrifs/internal/late"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Changes behind. What this client changes under exclusive leases it answers itself
// (localnames.go) and sends to the master soon, in order, many to a message, without
// waiting. The master says when it has received them, and when they are durable, at once if
// somebody waits for that; they are kept until they are durable, and sent again to a
// master that was started anew.
//
// Whatever asks the master waits until all that was changed before is carried out there:
// so its answers never lack it.

const (
	maxBehind     = 1 << 13          // changes that are not durable; then calls wait for the master again
	behindMessage = 512              // changes of one message
	streamWorked  = time.Second      // a stream that broke after so long had worked
	pushAfter     = time.Millisecond // a change, unless somebody waits for it: so where there are many they go together
)

// behind are the changes that are not durable yet.
type behind struct {
	c    *Client
	open func(context.Context) (behindStream, error)

	masterFull atomic.Bool // it had no room for more metadata when it was last heard
	logFull    atomic.Bool // its disk is full, so new changes go to the master, which can refuse them

	mu       sync.Mutex // protects below; a leaf
	changed  *sync.Cond
	pending  []*pb.ChangeBehind // in order; the first has the sequence durable+1
	durable  uint64             // changes up to this sequence are in the log
	received uint64             // and up to this the master has them
	sent     uint64             // and these are on the present stream
	round    uint64             // raised when what is pending was lost
	running  bool               // run works on it
	stream   behindStream       // that is open; nil: none
	sending  bool               // somebody sends on it
	asked    [2]uint64          // on it: up to these sequences the master will say at once that a stage is reached
	asks     [2]bool            // with the next message
	late     *time.Timer        // runs while something is unsent, and sends it then
	touching bool               // files are made and closed, with nothing in between
	waiters  []*behindWaiter
	crowded  bool // the last of them was not the only one
	telling  int  // losses that files and directories are not told of yet: until then nobody takes changes to be over

	lost map[proto.InodeID]error // directories, whose next sync reports it
}

// behindStream is what behind needs of a stream to the master.
type behindStream interface {
	Send(*pb.ChangesBehind) error
	Recv() (*pb.DurableBehind, error)
	CloseSend() error
}

// mark is a place in the succession of changes.
type mark struct{ round, sequence uint64 }

// stage is what a change has come to.
type stage int

const (
	arrived stage = iota // the master has it: it survives this client
	settled              // it is in the synced log, and carried out
)

// behindWaiter waits until changes have come to a stage, or are lost.
type behindWaiter struct {
	mark  mark
	stage stage
	over  chan struct{}
}

// reached is the sequence up to which changes have come to a stage; mu is held.
func (b *behind) reached(s stage) uint64 {
	if s == settled {
		return b.durable
	}
	return b.received
}

// hasCome tells whether changes have come to a stage, or are lost; mu is held.
func (b *behind) hasCome(m mark, s stage) bool {
	return b.telling == 0 && (b.round != m.round || b.reached(s) >= m.sequence)
}

func newBehind(c *Client) *behind {
	b := &behind{c: c}
	b.changed = sync.NewCond(&b.mu)
	b.late = time.AfterFunc(math.MaxInt64, b.pushLate)
	b.late.Stop()
	b.open = func(ctx context.Context) (behindStream, error) { return c.master.ChangeBehind(ctx) }
	return b
}

// hasRoom tells whether one more may be added.
func (b *behind) hasRoom() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.pending) < maxBehind && !b.logFull.Load()
}

// add appends a change; leases.mu is held, so that the order is that in which what is
// cached was changed.
func (b *behind) add(change *pb.ChangeBehind) mark {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.unsent()) == 0 {
		b.late.Reset(pushAfter)
	}
	b.pending = append(b.pending, change)
	if !b.running {
		b.running = true
		b.c.workers.Go(b.run)
	}
	return mark{b.round, b.durable + uint64(len(b.pending))}
}

// unsent are the changes that are not on the present stream; mu is held.
func (b *behind) unsent() []*pb.ChangeBehind { return b.pending[b.sent-b.durable:] }

// push sends what is to be sent, unless somebody does it already. It needs mu, and lets it
// go meanwhile.
func (b *behind) push() {
	if b.stream == nil || b.sending {
		return
	}
	b.sending = true
	for stream := b.stream; stream == b.stream; {
		message := b.next()
		if message == nil {
			break
		}
		b.mu.Unlock()
		err := stream.Send(message)
		b.mu.Lock()
		if err != nil { // receive has the reason
			break
		}
	}
	b.sending = false
	b.changed.Broadcast()
}

// pushLate sends what nobody has waited for.
func (b *behind) pushLate() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.push()
}

// last is the last change.
func (b *behind) last() mark {
	b.mu.Lock()
	defer b.mu.Unlock()
	return mark{b.round, b.durable + uint64(len(b.pending))}
}

// settle waits until all changes so far are durable, or lost.
func (b *behind) settle(ctx context.Context) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.pending) == 0 && b.telling == 0 {
		return nil
	}
	return b.await(ctx, mark{b.round, b.durable + uint64(len(b.pending))}, settled)
}

// settleAlways waits for that as long as the client lives.
func (b *behind) settleAlways() {
	_ = b.settle(b.c.background)
}

// hurry has the changes so far sent, and settled soon, for somebody is about to wait for that.
func (b *behind) hurry() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.asks[settled] = true
	b.push()
}

// made has it sent at once that a file was made, if files are closed then: the master has it
// while the program gets its answer and asks for the close. Where more is on its way, that close
// sends it with what others have done meanwhile.
func (b *behind) made() {
	if !b.sendMade() {
		return
	}
	// gRPC has a goroutine that writes, and that lets others go on once before it does. On one processor they would be this one,
	// with the answer, and then the close.
	runtime.Gosched()
	runtime.Gosched()
}

// sendMade tells whether it was sent, and is worth a moment for that: not where several programs are at it, which are served meanwhile.
func (b *behind) sendMade() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.touching || b.asked[arrived] > b.received {
		return false
	}
	b.asks[arrived] = true
	b.push()
	return !b.crowded
}

// closes notes whether a file is closed as it was made.
func (b *behind) closes(asMade bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.touching = asMade
}

// arrive waits until the master has received a change.
func (b *behind) arrive(ctx context.Context, m mark) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.await(ctx, m, arrived)
}

// await needs mu, and lets it go while it waits.
func (b *behind) await(ctx context.Context, m mark, to stage) error {
	if !b.hasCome(m, to) && b.asked[to] < m.sequence {
		b.asks[to] = true
		b.push() // the answer may be there before it has returned
	}
	if b.hasCome(m, to) {
		return nil
	}
	w := &behindWaiter{m, to, make(chan struct{})}
	b.crowded = len(b.waiters) > 0
	b.waiters = append(b.waiters, w)
	b.mu.Unlock()
	err := late.Wait(ctx, w.over)
	b.mu.Lock()
	if err != nil {
		b.waiters = slices.DeleteFunc(b.waiters, func(other *behindWaiter) bool { return other == w })
		return wire.Interrupted(ctx, "wait for changes of names")
	}
	return nil
}

// wake lets those go on whose changes have come far enough, or are lost. mu is held.
func (b *behind) wake() {
	b.waiters = slices.DeleteFunc(b.waiters, func(w *behindWaiter) bool {
		over := b.hasCome(w.mark, w.stage)
		if over {
			close(w.over)
		}
		return over
	})
}

// run sends what is pending as long as the client lives.
func (b *behind) run() {
	ctx := b.c.background
	var attempts again.Attempts
	for ctx.Err() == nil {
		began := time.Now()
		s, err := b.c.sessions.latest(ctx)
		if err == nil {
			err = b.serve(ctx, s)
		}
		if ctx.Err() != nil || b.c.sessions.leaving() { // a goodbye ends the stream too
			return
		}
		if proto.KindOf(err) == proto.SessionExpired && s != nil {
			_ = b.c.sessions.verify(ctx, s) // it fails only when the client ends
		}
		pause, tell := attempts.Failed(time.Since(began) > streamWorked)
		if tell {
			b.c.opts.Logger.Warn("stream of changes broke; sending again", "error", err)
		}
		_ = wait(ctx, pause) // likewise
	}
}

// serve opens a stream and sends on it until it breaks.
func (b *behind) serve(ctx context.Context, s *session) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := b.open(ctx)
	if err != nil {
		return proto.FromStatus(err)
	}
	round := b.last().round
	if err := stream.Send(&pb.ChangesBehind{Session: uint64(s.id)}); err != nil {
		return b.streamError(stream, err)
	}
	first, err := stream.Recv()
	if err != nil {
		return proto.FromStatus(err)
	}
	if s.expired() || !b.resume(stream, round, first) {
		return proto.E(proto.Unavailable, "change names", "", "the session or its changes are not those there were")
	}
	defer b.close(stream)
	return b.receive(stream, round)
}

func (b *behind) streamError(stream behindStream, err error) error {
	if _, got := stream.Recv(); got != nil {
		err = got
	}
	return proto.FromStatus(err)
}

// resume goes on behind what the master has.
func (b *behind) resume(stream behindStream, round uint64, first *pb.DurableBehind) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	for b.sending { // on a stream that is broken
		b.changed.Wait()
	}
	if b.round != round || first.Durable < b.durable || first.Durable > b.durable+uint64(len(b.pending)) {
		return false
	}
	b.sent, b.received = b.durable, b.durable
	b.advance(first)
	b.stream = stream
	b.asked, b.asks = [2]uint64{}, [2]bool{true, true} // somebody may be waiting
	b.push()
	return true
}

func (b *behind) close(stream behindStream) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.stream == stream {
		b.stream = nil
	}
}

// next gives the message to be sent now; nil: there is none. mu is held.
func (b *behind) next() *pb.ChangesBehind {
	unsent := b.unsent()
	if len(unsent) == 0 && b.asks == [2]bool{} {
		return nil
	}
	message := &pb.ChangesBehind{First: b.sent + 1}
	message.Changes = append(message.Changes, unsent[:min(len(unsent), behindMessage)]...)
	b.sent += uint64(len(message.Changes))
	if len(message.Changes) == len(unsent) {
		b.late.Stop()
		message.TellReceived, message.TellDurable = b.asks[arrived], b.asks[settled]
		for s, asks := range b.asks {
			if asks {
				b.asked[s] = b.sent
			}
		}
		b.asks = [2]bool{}
	}
	return message
}

// receive hears how far the changes have come, until the stream breaks.
func (b *behind) receive(stream behindStream, round uint64) error {
	for {
		reply, err := stream.Recv()
		if err != nil {
			return proto.FromStatus(err)
		}
		b.mu.Lock()
		same := b.round == round
		if same {
			b.advance(reply)
		}
		b.mu.Unlock()
		switch {
		case !same:
			return proto.E(proto.Unavailable, "change names", "", "changes were lost")
		case reply.Failed != 0 && proto.Kind(reply.Kind) == proto.SessionExpired: // recovery replays them
			return proto.E(proto.SessionExpired, "change names", "", "")
		case reply.Failed != 0:
			b.c.loseBehind(round, &proto.Error{Kind: proto.Kind(reply.Kind), Op: "change names", Detail: reply.Detail})
			return proto.E(proto.Unavailable, "change names", "", "the master has refused a change")
		}
	}
}

// advance takes in how far the changes have come; mu is held.
func (b *behind) advance(reply *pb.DurableBehind) {
	if more := reply.Durable - b.durable; reply.Durable > b.durable && more <= uint64(len(b.pending)) {
		b.pending = b.pending[more:]
		b.durable = reply.Durable
		if len(b.pending) == 0 {
			b.pending = nil
			b.changed.Broadcast()
		}
	}
	b.received = max(b.received, b.durable, reply.Received)
	b.sent = max(b.sent, b.durable)
	b.masterFull.Store(reply.Full)
	b.logFull.Store(reply.LogFull)
	b.wake()
}

// lose gives up what is pending. With a new session the sequence begins anew. Who calls it calls told when whom it
// concerns will report it.
func (b *behind) lose(anew bool) (lost []*pb.ChangeBehind, durable uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	lost, durable, b.pending = b.pending, b.durable, nil
	if anew {
		b.durable = 0
	}
	b.received, b.sent = b.durable, b.durable
	b.stream = nil // what comes now begins another one
	b.round++
	b.telling++
	b.changed.Broadcast()
	return lost, durable
}

// awaitReplay is settle for a recovery, which settle itself waits for.
func (b *behind) awaitReplay() {
	defer context.AfterFunc(b.c.background, func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.changed.Broadcast()
	})()
	b.mu.Lock()
	defer b.mu.Unlock()
	for len(b.pending) > 0 && b.c.background.Err() == nil {
		b.changed.Wait()
	}
}

// told lets those go on who waited for what was lost.
func (b *behind) told() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.telling--
	b.wake()
}
