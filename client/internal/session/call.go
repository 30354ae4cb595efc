package session

import (
	"context"
	"errors"
	"io/fs"
	"time"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/retry"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/internal/lazyctx"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/internal/waits"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	// AttemptTimeout is how long one attempt of a call waits for its reply.
	AttemptTimeout = 10 * time.Second
	// InterruptGrace is how long an interrupted mutation still waits for the reply to an attempt.
	InterruptGrace = time.Second
)

// Call sends an idempotent request, and retries it after transient errors. op and subject describe
// it in errors.
func Call[R any](ctx context.Context, m *Manager, cred fstypes.Cred, op string, subject proto.Ref, send func(context.Context, *pb.Caller) (R, error)) (R, error) {
	return CallAfter(ctx, m, cred, op, subject, m.cfg.Queue.Drain, send)
}

// Read is Call for a request that reads one inode, or all for 0. If the reply describes others too,
// the caller must not use what it says about those that are outdated.
func Read[R any](ctx context.Context, m *Manager, cred fstypes.Cred, op string, subject proto.Ref, ino proto.InodeID,
	send func(context.Context, *pb.Caller) (R, error)) (reply R, outdated func(proto.InodeID) bool, err error) {
	reply, err = CallAfter(ctx, m, cred, op, subject, func(ctx context.Context) (err error) {
		outdated, err = m.barrier(ctx, ino)
		return err
	}, send)
	return reply, outdated, err
}

// CallAfter is Call for a request that depends only on the queued operations that drain waits for.
func CallAfter[R any](ctx context.Context, m *Manager, cred fstypes.Cred, op string, subject proto.Ref, drain func(context.Context) error,
	send func(context.Context, *pb.Caller) (R, error)) (R, error) {
	defer waits.Begin(ctx, waits.Master).End()
	budget := retry.Start(ctx, m.cfg.Timeout)
	defer budget.End()
	var none R
	var last error
	if err := drain(budget.Context()); err != nil {
		return none, budget.Exhausted(op, subject, err)
	}
	for {
		s, err := m.Await(budget.Context(), false)
		if err != nil {
			return none, budget.Exhausted(op, subject, errors.Join(last, err))
		}
		rerouted := m.Rerouted()
		attempt := lazyctx.WithTimeout(budget.Context(), AttemptTimeout)
		reply, err := send(attempt, m.caller(s, cred))
		attempt.End()
		if err == nil {
			m.notePosition(reply)
			return reply, nil
		}
		if last = m.checkRefusal(proto.FromStatus(err)); !wire.Transient(last) {
			return none, describe(op, subject, last)
		}
		if proto.KindOf(last) == proto.SessionExpired {
			err = m.Verify(budget.Context(), s)
		} else {
			err = budget.PauseUnless(rerouted)
		}
		if err != nil {
			return none, budget.Exhausted(op, subject, last)
		}
	}
}

// Lookup is Read for a directory entry. It asks again if the entry's inode was outdated.
func Lookup(ctx context.Context, m *Manager, cred fstypes.Cred, dir proto.InodeID, name string,
	send func(context.Context, *pb.Caller) (*pb.AttrReply, error)) (*pb.AttrReply, error) {
	subject := wire.EntryName(dir, name)
	reply, outdated, err := Read(ctx, m, cred, "lookup", subject, dir, send)
	if err == nil && outdated(proto.InodeID(reply.Attr.GetInode())) {
		return Call(ctx, m, cred, "lookup", subject, send)
	}
	return reply, err
}

// Try sends a request once, without waiting for the queue. It suits a shortcut that depends
// on no queued operation.
func Try[R any](ctx context.Context, m *Manager, cred fstypes.Cred, send func(context.Context, *pb.Caller) (R, error)) (reply R, err error) {
	defer waits.Begin(ctx, waits.Master).End()
	attempt := lazyctx.WithTimeout(ctx, min(AttemptTimeout, m.cfg.Timeout))
	defer attempt.End()
	s, err := m.Await(attempt, false)
	if err != nil {
		return reply, err
	}
	reply, err = send(attempt, m.caller(s, cred))
	return reply, proto.FromStatus(err)
}

// barrier waits for the queued operations that a request for an inode depends on, or for all if that
// is 0. Access to a snapshot depends on live inodes that the request does not name.
func (m *Manager) barrier(ctx context.Context, ino proto.InodeID) (outdated func(proto.InodeID) bool, err error) {
	if ino == 0 || ino.InSnapshot() || ino.IsSnapshotDir() {
		return func(proto.InodeID) bool { return false }, m.cfg.Queue.Drain(ctx)
	}
	return m.cfg.Queue.DrainFor(ctx, ino)
}

// Mutate sends a request that the master must apply at most once, and also returns the session in
// which it was sent. It fails with SessionExpired if that session ends after an attempt whose
// outcome is unknown, because the next session could apply the request again.
func Mutate[R any](ctx context.Context, m *Manager, cred fstypes.Cred, op string, subject proto.Ref, send func(context.Context, *pb.Caller) (R, error)) (R, *Session, error) {
	return mutate(ctx, m, cred, cred.UID, op, subject, false, 0, send)
}

// MutateLocks is Mutate for a request that changes only the locks on an inode. The queue does not order
// those: the next holder of a lock sees the other changes by recalling their leases.
func MutateLocks[R any](ctx context.Context, m *Manager, user uint32, ino proto.InodeID, send func(context.Context, *pb.Caller) (R, error)) (R, *Session, error) {
	return mutate(ctx, m, fstypes.Cred{}, user, "lock", wire.InodeName(ino), false, ino, send)
}

// mutate is Mutate. If the request's whole effect ends with its session, the next may repeat it. If
// it changes nothing that the queue orders, reads is the one inode that it depends on, and otherwise 0.
// Its slot counts for user.
func mutate[R any](ctx context.Context, m *Manager, cred fstypes.Cred, user uint32, op string, subject proto.Ref, endsWithSession bool,
	reads proto.InodeID, send func(context.Context, *pb.Caller) (R, error)) (R, *Session, error) {
	defer waits.Begin(ctx, waits.Master).End()
	budget := retry.Start(ctx, m.cfg.Timeout)
	defer budget.End()
	var none R
	if _, err := m.barrier(budget.Context(), reads); err != nil {
		return none, nil, budget.Exhausted(op, subject, err)
	}
	commit := ctx.Value(commitKey{}) != nil
	s, sl, err := m.takeSlot(budget.Context(), user, commit)
	if err != nil {
		return none, nil, budget.Exhausted(op, subject, err)
	}
	defer func() { sl.release() }()
	unknown := false // an attempt may have been applied
	for {
		if !unknown && !commit { // the recovery decides about the data that a commit carries
			if err := Check(ctx); err != nil {
				return none, s, err
			}
		}
		who := m.caller(s, cred)
		who.Slot, who.Sequence = sl.index, sl.sequence
		rerouted := m.Rerouted()
		reply, err := attemptMutation(budget.Context(), who, send)
		if err == nil {
			m.notePosition(reply)
			return reply, s, nil
		}
		last := m.checkRefusal(proto.FromStatus(err))
		kind := proto.KindOf(last)
		if !wire.Transient(last) {
			return none, s, describe(op, subject, last)
		}
		if kind != proto.SessionExpired {
			unknown = true
			if budget.PauseUnless(rerouted) != nil {
				return none, s, budget.Exhausted(op, subject, last)
			}
			if syncx.IsClosed(m.done) { // so is rerouted, for good
				return none, s, budget.Exhausted(op, subject, errors.Join(last, fs.ErrClosed))
			}
			continue
		}
		if m.Verify(budget.Context(), s) != nil {
			return none, s, budget.Exhausted(op, subject, last)
		}
		if !s.Expired() {
			continue
		}
		if unknown && !endsWithSession {
			const detail = "outcome unknown: the session expired before the reply arrived"
			return none, s, subject.Wrap(proto.SessionExpired, op, detail, last)
		}
		next, nextSlot, err := m.takeSlot(budget.Context(), user, commit)
		if err != nil {
			return none, s, budget.Exhausted(op, subject, last)
		}
		sl.release()
		s, sl, unknown = next, nextSlot, false
	}
}

// attemptMutation sends a mutation once. It outlives ctx by InterruptGrace, so that a mutation that
// was applied is usually reported as successful.
func attemptMutation[R any](ctx context.Context, who *pb.Caller, send func(context.Context, *pb.Caller) (R, error)) (R, error) {
	attempt := lazyctx.WithGrace(ctx, AttemptTimeout, InterruptGrace)
	defer attempt.End()
	return send(attempt, who)
}

// notePosition remembers how much of the log a reply reflects, so that a master that was rolled back
// refuses this client. The next Welcome covers a reply from another epoch.
func (m *Manager) notePosition(reply any) {
	var p *pb.LogPosition
	if r, ok := reply.(interface{ GetGrants() *pb.Grants }); ok {
		p = r.GetGrants().GetPosition()
	}
	if r, ok := reply.(interface{ GetPosition() *pb.LogPosition }); ok && p == nil {
		p = r.GetPosition()
	}
	if p == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if p.Epoch == m.epoch {
		m.seenIndex = max(m.seenIndex, p.Index)
	}
}

// describe adds the operation to a permanent error from the master, which names its subject only
// in words.
func describe(op string, subject proto.Ref, err error) error {
	e, ok := errors.AsType[*proto.Error](err)
	if !ok {
		return subject.Wrap(proto.KindOf(err), op, "", err)
	}
	if e.Op == "" {
		return subject.Wrap(e.Kind, op, e.Detail, e.Err)
	}
	described := *e                   // all calls share a refusal
	if e.Kind != proto.WrongCluster { // its subject is the master's address
		described.Ref = subject
	}
	return &described
}

type commitKey struct{}

// ForCommit marks a mutation as a commit. It may use the reserved slots, and ignores Session.Bind.
func ForCommit(ctx context.Context) context.Context { return context.WithValue(ctx, commitKey{}, true) }

// ErrChanged is wrapped in the error of Check. The caller starts over in the next session.
var ErrChanged = errors.New("the session expired during the call")

type boundKey struct{}

// Bind ties ctx to the session. A file modification checks its lease, its locks and the file size
// once and may then block. An expiry voids those checks, so it must not take effect afterwards.
func (s *Session) Bind(ctx context.Context) context.Context { return &boundContext{ctx, s} }

type boundContext struct {
	context.Context
	session *Session
}

// Hint implements lazyctx.Hinter.
func (b *boundContext) Hint() <-chan struct{} { return lazyctx.HintOf(b.Context) }

// Value implements context.Context.
func (b *boundContext) Value(key any) any {
	if key == (boundKey{}) {
		return b.session
	}
	return b.Context.Value(key)
}

// Check fails if ctx is bound to a session that has expired. It precedes each effect of a
// modification; Mutate calls it itself.
func Check(ctx context.Context) error {
	if s, ok := ctx.Value(boundKey{}).(*Session); ok && s.Expired() {
		return &proto.Error{Kind: proto.IO, Op: "modify a file", Err: ErrChanged}
	}
	return nil
}
