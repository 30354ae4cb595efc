package wal

import (
	"cmp"
	"context"
	"fmt"

	"github.com/distrifs/distrifs/meta/internal/consensus"
	"github.com/distrifs/distrifs/proto"
)

// Leadership is one period in which this member leads its group. It proposes only during that
// period, so a command that was checked against the state cannot follow another leader's changes.
type Leadership struct {
	group  *Group
	tenure *consensus.Leadership
	queue  *queue
}

var (
	errNotLeader = proto.E(proto.Unavailable, "propose", "", "this master is not the leader")
	errDeposed   = proto.E(proto.Unavailable, "propose", "", "this master is no longer the leader; the command may still be applied")
)

// Lead waits until this member leads and has applied all earlier records.
func (g *Group) Lead(ctx context.Context) (*Leadership, error) {
	for {
		changed := g.node.Changed()
		if l, err := g.leadership(); err != error(errNotLeader) {
			return l, err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// leadership returns the current Leadership.
func (g *Group) leadership() (*Leadership, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	tenure := g.node.Leadership()
	if g.refusal != nil || tenure == nil {
		return nil, cmp.Or[error](g.refusal, errNotLeader)
	}
	l := g.lead.Load()
	if l == nil || l.tenure != tenure {
		l = &Leadership{group: g, tenure: tenure, queue: newQueue(g.opts.QueueBytes, g.wake)}
		g.lead.Store(l)
		context.AfterFunc(tenure.Context(), l.abort)
	}
	return l, nil
}

// abort answers the proposals that remain when the Leadership has ended.
func (l *Leadership) abort() { l.queue.abort(cmp.Or[error](l.group.failure(), errDeposed)) }

// refuseAll refuses further proposals. The first reason stays.
func (g *Group) refuseAll(reason error) {
	g.mu.Lock()
	g.refusal = cmp.Or(g.refusal, reason)
	g.mu.Unlock()
	if l := g.lead.Load(); l != nil {
		l.queue.close(reason)
	}
}

// Done is closed when the Leadership ends, before any proposal fails because of that.
func (l *Leadership) Done() <-chan struct{} { return l.tenure.Context().Done() }

// Confirm reports whether this member was still the only leader when it was called. Whatever is
// read from the state may be sent to others only after a later Confirm. It rarely blocks, and then
// for at most the election timeout.
func (l *Leadership) Confirm() bool { return l.tenure.Confirm() }

// Propose is Group.Propose for this Leadership only.
func (l *Leadership) Propose(ctx context.Context, op uint8, data []byte) (any, error) {
	return l.Append(ctx, consensus.Record{Op: op, Data: data})
}

// Append is Propose for any kind of record.
func (l *Leadership) Append(ctx context.Context, r consensus.Record) (any, error) {
	// A caller that waits for the disk itself can neither give up nor see a successor take over.
	direct := ctx.Done() == nil && l.tenure.Sole()
	p := &proposal{record: r, done: make(chan outcome, 1), direct: direct}
	if err := l.put(ctx, p); err != nil {
		return nil, err
	}
	if direct {
		l.group.appendNow(l)
	}
	select {
	case o := <-p.done:
		return o.result, o.err
	case <-ctx.Done():
		return nil, &proto.Error{Kind: proto.KindOf(ctx.Err()), Op: "propose", Detail: "stopped waiting for the log; the command may still be applied", Err: ctx.Err()}
	}
}

// Submit is Group.Submit for this Leadership only.
func (l *Leadership) Submit(ctx context.Context, op uint8, data []byte, then func(result any, err error)) error {
	return l.put(ctx, &proposal{record: consensus.Record{Op: op, Data: data}, then: then})
}

// Hurry has logged what was submitted.
func (l *Leadership) Hurry() { l.queue.hurry() }

func (l *Leadership) put(ctx context.Context, p *proposal) error {
	switch r := p.record; {
	case r.Kind != consensus.Command:
		if r.Check() != nil || l.group.member.Load() == nil {
			return proto.E(proto.Invalid, "propose", "", "the record is invalid, or the group has not been founded")
		}
	case r.Op == 0 || r.Op == opGroup && l.group.opts.Replicated:
		return proto.E(proto.Invalid, "propose", "", fmt.Sprintf("op code %d is reserved", r.Op))
	case len(r.Data) > MaxData:
		return proto.E(proto.TooLarge, "propose", fmt.Sprintf("op %d", r.Op), fmt.Sprintf("%d bytes exceed the record limit of %d", len(r.Data), MaxData))
	}
	p.essential = p.then != nil || p.record.Kind == consensus.Change || isEssential(l.group.machine, p.record.Op, p.record.Data)
	return l.queue.put(ctx, p)
}

// Propose makes a command durable, has it applied, and returns Apply's answer.
// op is not 0. data, of at most MaxData bytes, is the group's from now on: nobody
// may change it.
//
// It blocks while the queue is full. When ctx ends before the answer is there the
// command may be applied nevertheless; the same is true when the group fails or this member stops
// leading, which gives Unavailable, as does a group that is closed.
func (g *Group) Propose(ctx context.Context, op uint8, data []byte) (any, error) {
	l, err := g.leadership()
	if err != nil {
		return nil, err
	}
	return l.Propose(ctx, op, data)
}

// Submit is Propose without waiting for the answer: then is called with it, unless Submit
// returns an error. What one goroutine submits is logged, applied and answered in that
// order, with whatever is proposed next, or a moment later; Hurry ends that moment. then
// must not block, nor propose anything. Submitted commands are essential: see Prioritizer.
func (g *Group) Submit(ctx context.Context, op uint8, data []byte, then func(result any, err error)) error {
	l, err := g.leadership()
	if err != nil {
		return err
	}
	return l.Submit(ctx, op, data, then)
}

// Hurry has logged what was submitted.
func (g *Group) Hurry() {
	if l := g.lead.Load(); l != nil {
		l.Hurry()
	}
}
