package meta

import (
	"context"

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

// unary runs a handler once the term may serve: it waits for the verdict on the master's directory
// and refuses the call if that is stale, or if a restore is pending. It confines the request
// to the caller's export and adds chunk tokens to the reply.
func unary[Q, R any](ctx context.Context, m *Master, req Q, handle func(*term, context.Context, Q) (*R, error)) (reply *R, err error) {
	err = inTerm(m, func(t *term) error {
		if err := t.freshness.Await(ctx); err != nil {
			// A client that this term has welcomed cannot continue with another directory, so
			// retrying would be futile.
			if reason := t.freshness.StaleReason(); reason != "" && t.sessions.IsWelcomed(sessionOf(req)) {
				return proto.E(proto.WrongCluster, "", "", reason)
			}
			return err
		}
		refusal := proto.Unavailable // programs wait, as for a master that is down
		_, byOperator := any(req).(*pb.OperateRequest)
		if byOperator {
			refusal = proto.Busy
		}
		if err := t.reconciler.Check(refusal); err != nil {
			return err
		}
		if err := t.freshness.CheckDeserted(); err != nil && !byOperator { // who may decommission them
			return err
		}
		defer t.countRequest(ctx, req, m.cfg.Now())
		ctx, who, err := t.confine(ctx, req)
		if err != nil {
			return err
		}
		if reply, err = handle(t, ctx, req); err != nil {
			return err
		}
		t.protectLocked(req, reply)
		who.AddTokens(t.store, t.sessionService.cluster.Cluster, req, reply)
		// A request may outlive its session, and its reply may then carry the very chunk version
		// that was meant to fence the session.
		switch any(reply).(type) {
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

// clientRequest is a message that identifies its caller.
type clientRequest interface{ GetCaller() *pb.Caller }

// serve is unary for a client's request, which it begins before the handler and ends after it.
func serve[Q clientRequest, R any](ctx context.Context, m *Master, req Q, kind requestKind, op, subject string,
	handle func(*term, context.Context, *request, Q) (*R, error)) (*R, error) {
	return unary(ctx, m, req, func(t *term, ctx context.Context, req Q) (*R, error) {
		r, err := beginRequest(ctx, t.sessions, t.leases, kind, req.GetCaller(), op, subject)
		if err != nil {
			return nil, err
		}
		defer r.end()
		reply, err := handle(t, ctx, r, req)
		return covered(t.footprints, r, reply, err)
	})
}

// sessionOf returns the session that a request names, or 0.
func sessionOf(req any) proto.SessionID {
	if call, ok := req.(clientRequest); ok {
		return proto.SessionID(call.GetCaller().GetSession())
	}
	return 0
}
