package meta

import (
	"context"

	"github.com/distrifs/distrifs/meta/internal/access"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// inTerm runs a handler in the current term, which cannot finish closing meanwhile. The checks
// below happen inside it, not in interceptors, so that they concern the same term as the handler.
//
// No result leaves, not even an error, unless this master still led after it was produced. Streams
// need the same for each message: see confirmedStream.
func inTerm(m *Master, handle func(*term) error) error {
	t, err := m.enterTerm()
	if err != nil {
		return err
	}
	defer t.calls.Done()
	if lead := t.store.Leadership(); lead.Confirm() { // a deposed term would misjudge its peers
		if err = handle(t); lead.Confirm() {
			return err
		}
	}
	return m.notServing()
}

// unaryCall is the part of a row that serves a unary RPC in the current term. Its functions take
// the request and reply types of that RPC.
type unaryCall struct {
	newRequest func() any
	subject    func(ctx context.Context, req any) string
	handle     func(t *term, ctx context.Context, req any, subject string) (reply any, err error)
	confine    access.Rule
	chunks     func(i access.Issuer, req, reply any)
}

// termCall describes an RPC by its handler, the chunk locations in its reply, and the way in which
// its request is confined to an export.
func termCall[Q, R any](handle func(*term, context.Context, *Q) (*R, error),
	chunks func(access.Issuer, *Q, *R), confine func(scope, *Q) use) *unaryCall {
	return &unaryCall{
		newRequest: func() any { return new(Q) },
		subject:    noSubject[any],
		handle:     func(t *term, ctx context.Context, req any, _ string) (any, error) { return handle(t, ctx, req.(*Q)) },
		confine:    func(s scope, req any) use { return confine(s, req.(*Q)) },
		chunks:     func(i access.Issuer, req, reply any) { chunks(i, req.(*Q), reply.(*R)) },
	}
}

// clientRequest is a message that identifies its caller.
type clientRequest interface{ GetCaller() *pb.Caller }

// clientCall describes an RPC whose handler runs inside a request. It also takes what the caller
// must have, and the operation and subject that errors name.
func clientCall[Q, R any](handle func(*term, context.Context, *request, *Q) (*R, error),
	kind requestKind, op string, subject func(context.Context, *Q) string,
	chunks func(access.Issuer, *Q, *R), confine func(scope, *Q) use) *unaryCall {
	c := termCall(nil, chunks, confine)
	c.subject = func(ctx context.Context, req any) string { return subject(ctx, req.(*Q)) }
	c.handle = func(t *term, ctx context.Context, req any, subject string) (any, error) {
		r, err := beginRequest(ctx, t.sessions, t.leases, kind, req.(clientRequest).GetCaller(), op, subject)
		if err != nil {
			return nil, err
		}
		defer r.end()
		reply, err := handle(t, ctx, r, req.(*Q))
		if proto.KindOf(err) == proto.Stale {
			t.reaper.NoteStale()
		}
		return covered(t.footprints, r, reply, err)
	}
	return c
}

// serve runs the handler once the term may serve: it waits for the verdict on the master's directory
// and refuses the call if that is stale, or if a restore is pending. It confines the request
// to the caller's export and adds chunk tokens to the reply.
func (c *unaryCall) serve(ctx context.Context, m *Master, req any) (reply any, err error) {
	subject := c.subject(ctx, req) // before confinement rewrites the request
	err = inTerm(m, func(t *term) (err error) {
		if err := t.freshness.Await(ctx); err != nil {
			// A client that this term has welcomed cannot continue with another directory, so
			// retrying would be futile.
			if reason := t.freshness.StaleReason(); reason != "" && t.sessions.IsWelcomed(sessionOf(req)) {
				return proto.E(proto.WrongCluster, "", "", reason)
			}
			return err
		}
		refusal := proto.Unavailable // programs wait, as for a master that is down
		_, byOperator := req.(*pb.OperateRequest)
		if _, aboutDisk := req.(*pb.DecommissionDiskRequest); byOperator || aboutDisk {
			refusal = proto.Busy
		}
		if err := t.reconciler.Check(refusal); err != nil {
			return err
		}
		if err := t.freshness.CheckDeserted(); err != nil && !byOperator { // who may decommission them
			return err
		}
		if err := t.freshness.CheckMounted(ctx); err != nil {
			return err
		}
		defer t.countRequest(ctx, req, m.cfg.Now())
		who := access.From(ctx)
		if who.Restricted() {
			t.store.Read(func(st *state.State) { err = who.Confine(st, req, c.confine) })
			if err != nil {
				return err
			}
		}
		if reply, err = c.handle(t, ctx, req, subject); err != nil {
			return err
		}
		c.chunks(access.Issuer{
			Caller: who, Store: t.store, Cluster: t.sessionService.cluster.Cluster, Session: sessionOf(req),
			VolumeLocks: callerOf(req).GetVolumeLocks(),
			CheckLocks:  t.fence.Limits() != nil, // otherwise nothing has ever been locked
		}, req, reply)
		// A request may outlive its session, and its reply may then carry the very chunk version
		// that was meant to fence the session.
		switch reply.(type) {
		case *pb.ChunkLocation, *pb.ChunkLocations:
			if id := sessionOf(req); id != 0 && !t.sessions.IsLive(id) {
				reply = nil
				return proto.E(proto.SessionExpired, "locate chunks for", wire.SessionName(id), "open a new session")
			}
		}
		return nil
	})
	return reply, err
}

// sessionOf returns the session that a request names, or 0.
func sessionOf(req any) proto.SessionID { return proto.SessionID(callerOf(req).GetSession()) }

// callerOf returns nil for a request that names no caller.
func callerOf(req any) *pb.Caller {
	if call, ok := req.(clientRequest); ok {
		return call.GetCaller()
	}
	return nil
}
