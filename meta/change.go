package meta

import (
	"context"

	"github.com/distrifs/distrifs/meta/internal/coherence"
	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// request is one call of a client: its caller and its claim on leases.
type request struct {
	session.Call
	coherence.Claim
}

// begin starts a request that holds no slot.
func (m *Master) enter(caller *pb.Caller, op, subject string) (*request, error) {
	call, err := m.sessions.Begin(caller, op, subject)
	if err != nil {
		return nil, err
	}
	r := &request{Call: call}
	r.Claim = m.leases.NewClaim(&r.Call)
	return r, nil
}

// enterChange starts a mutation and takes its slot.
func (m *Master) enterChange(ctx context.Context, caller *pb.Caller, op, subject string) (*request, error) {
	r, err := m.enter(caller, op, subject)
	if err == nil {
		err = r.TakeSlot(ctx)
	}
	return r, err
}

func (r *request) end() {
	r.Release()
	r.FreeSlot()
}

// change carries a command of a client out: a repeated request is answered from its
// slot; one that must fail is refused before it costs a record; the rest goes through
// the log, when nobody else has a lease on what check names.
func (m *Master) change(ctx context.Context, r *request, c state.Command, check coherence.Check) (state.Result, error) {
	var result state.Result
	var done bool
	err := r.AdmitWrite(ctx, func(st *state.State) proto.Kind {
		if result, done = r.LoggedReply(st); done {
			return result.Kind
		}
		return check(st)
	})
	if done || err != nil {
		return result, err
	}
	result, err = m.store.Propose(c)
	return result, r.Wrap(err)
}

// applied keeps the soft state in step with the log. It runs in Apply, with the
// machine's lock held, so nobody sees a chain without what is known of it.
func (m *Master) applied(st *state.State, c state.Command, before []state.Chunk, r *state.Result) {
	if r.Repeated {
		return
	}
	m.freshness.Applied(c, r)
	m.collector.Freed(r.Freed)
	m.chains.Applied(c, before, r)
	if r.Kind != proto.OK {
		return
	}
	switch c := c.(type) {
	case *state.Reap:
		m.leases.Forget(c.Inodes)
	case *state.Operate:
		for _, info := range st.Nodes() {
			if info.ID == c.Node {
				m.nodes.Operate(info)
			}
		}
	}
}
