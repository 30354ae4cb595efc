package replica

import (
	"context"
	"sync"
	"time"

	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/internal/lazyctx"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
)

// attempt is the context of a read from one replica. Like lazyctx.Context it costs nothing while the
// reply comes in time, but it can be canceled from the time wake on: the transport watches Done
// only once the deadline has passed, so wake is reported as the deadline.
type attempt struct {
	*lazyctx.Context
	wake time.Time
}

// Deadline implements context.Context.
func (a *attempt) Deadline() (time.Time, bool) {
	if deadline, _ := a.Context.Deadline(); deadline.Before(a.wake) {
		return deadline, true
	}
	return a.wake, true
}

func (a *attempt) cancel() {
	a.Done() // End affects only a context that is being watched
	a.End()
}

// hedge is the second request of a read. It has its own buffer, because the first request may be
// writing to the caller's.
type hedge struct {
	primary attempt
	running sync.WaitGroup

	mu     sync.Mutex
	cancel context.CancelFunc // nil: not started
	late   bool               // the primary has finished, so it must not start

	// Valid once running is done.
	buffer *pipeline.Buffer // nil: not sent
	n      int
	err    error
}

// readHedged reads from order[0], and also from order[1] if the first is slow. It returns the
// errors of the replicas that it asked, in order. The read succeeded if one of them is nil.
func (r *Reader) readHedged(ctx context.Context, c Chunk, order []pipeline.Hop, p []byte, off int64) (n int, errs []error) {
	start, delay := time.Now(), r.health.hedgeDelay(order, len(p))
	h := &hedge{primary: attempt{lazyctx.WithTimeout(ctx, readTimeout), start.Add(delay)}}
	defer h.primary.End()
	var timer *time.Timer
	if len(order) > 1 && len(p) <= pipeline.MaxPayload {
		h.running.Add(1)
		timer = time.AfterFunc(delay, func() {
			defer h.running.Done()
			r.sendHedge(ctx, h, c, order[1], len(p), off)
		})
	}
	r.health.begin(order[0].Node)
	wait := chunkmap.BeginWait(ctx, order[0])
	n, err := r.cfg.Transport.Read(&h.primary, r.request(c.Location, order[0], off), p)
	wait.End()
	if timer != nil && !timer.Stop() {
		h.finish(err == nil)
	}
	verdict, errs := err, []error{err}
	if h.buffer != nil {
		defer h.buffer.Release()
		r.hedgedReads.Add(1)
		if errs = append(errs, h.err); err != nil && h.err == nil {
			n = copy(p, h.buffer.Bytes[:h.n])
			if proto.KindOf(err) == proto.Interrupted {
				verdict = nil // it lost the race: slow, but not faulty
			}
		}
	}
	r.record(ctx, c, order[0], n, start, verdict)
	if err != nil {
		r.health.leave(c.Chunk, order[0].Node)
	}
	return n, errs
}

func (r *Reader) sendHedge(ctx context.Context, h *hedge, c Chunk, hop pipeline.Hop, size int, off int64) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	h.mu.Lock()
	h.cancel = cancel
	tooLate := h.late
	h.mu.Unlock()
	if tooLate || ctx.Err() != nil || !r.health.allowHedge() {
		return
	}
	limited, stop := context.WithTimeout(ctx, readTimeout)
	defer stop()
	h.buffer = pipeline.GetBuffer(size)
	start := time.Now()
	r.health.begin(hop.Node)
	h.n, h.err = r.cfg.Transport.Read(limited, r.request(c.Location, hop, off), h.buffer.Bytes)
	r.record(ctx, c, hop, h.n, start, h.err)
	if h.err == nil {
		h.primary.cancel()
	}
}

// finish waits for a hedge whose timer has fired. It cancels it if the primary has succeeded.
func (h *hedge) finish(succeeded bool) {
	h.mu.Lock()
	if h.late = true; succeeded && h.cancel != nil {
		h.cancel()
	}
	h.mu.Unlock()
	h.running.Wait()
}

// record updates a replica's health after a read on behalf of ctx.
func (r *Reader) record(ctx context.Context, c Chunk, hop pipeline.Hop, n int, start time.Time, err error) {
	how := succeeded
	switch {
	case ctx.Err() != nil, proto.KindOf(err) == proto.TokenRefused: // not the replica's fault
		how = abandoned
	case err != nil:
		how = failed
		r.logFailure(c, hop, err)
	}
	r.health.end(hop.Node, how, n, time.Since(start))
}
