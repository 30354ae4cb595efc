package meta

import (
	"context"
	"fmt"
	"sync"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A new process with a known chunkserver's directories is a restart, a move or a clone (L15). It is
// a clone if the registered process answers a command sent after the newcomer asked: directories
// are locked, so the two cannot share them. That process is never admitted, not even while the
// original restarts. Without an answer, a newcomer at the same address is a restart, and one at
// another address waits until its predecessor is gone.

const maxClones = 1024 // remembered at once

// admissions is the state of these decisions. Its lock is a leaf.
type admissions struct {
	mu     sync.Mutex
	busy   map[uuid.UUID]bool // instances with a registration under way
	clones map[applicant]bool
}

// applicant is one process that asks to register.
type applicant struct {
	instance    uuid.UUID
	incarnation uint64
	address     string
}

// begin allows one registration of an instance at a time; end must follow if it returns true.
func (a *admissions) begin(instance uuid.UUID) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.busy[instance] {
		return false
	}
	if a.busy == nil {
		a.busy = map[uuid.UUID]bool{}
	}
	a.busy[instance] = true
	return true
}

func (a *admissions) end(instance uuid.UUID) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.busy, instance)
}

func (a *admissions) isClone(who applicant) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.clones[who]
}

func (a *admissions) noteClone(who applicant) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.clones == nil || len(a.clones) >= maxClones {
		a.clones = map[applicant]bool{}
	}
	a.clones[who] = true
}

func (who applicant) refusal(kind proto.Kind, format string, args ...any) error {
	return proto.E(kind, "register chunkserver", who.address, fmt.Sprintf(format, args...))
}

// checkIdentity refuses a clone with InUse, and with Unavailable a process that may be one.
func (m *Master) checkIdentity(ctx context.Context, who applicant) error {
	known, ok := m.instance(who.instance)
	switch {
	case !ok || known.Incarnation == who.incarnation && known.Address == who.address:
		return nil
	case m.admissions.isClone(who) || m.responds(ctx, known.ID):
		m.admissions.noteClone(who)
		return who.refusal(proto.InUse, "its data directories are a copy of those of chunkserver %d on %s: "+
			"start it with empty directories or, to replace that server, stop both and start only this one", known.ID, known.Address)
	case known.Address != who.address && !m.hasLeft(ctx, known):
		return who.refusal(proto.Unavailable, "chunkserver %d may still be running on %s: "+
			"the new address is accepted once that one has been silent for %v", known.ID, known.Address, m.cfg.DeadAfter)
	}
	return ctx.Err() // a cancelled check has shown nothing
}

// responds reports whether a chunkserver answers an empty command, which every release accepts.
func (m *Master) responds(ctx context.Context, node proto.NodeID) bool {
	nothing := &pb.NodeCommand{Command: &pb.NodeCommand_DeleteFreed{DeleteFreed: &pb.DeleteFreed{}}}
	return m.order(ctx, m.cfg.OrderTimeout, node, 0, nothing) == nil
}

// hasLeft reports whether a chunkserver no longer runs at its logged address.
func (m *Master) hasLeft(ctx context.Context, known state.NodeInfo) bool {
	if m.nodes.Connected(known.ID) {
		return false
	}
	_, taken := m.otherAt(known.Address, known.Instance)
	return taken || m.nodes.PresumedDead(known.ID) || m.refuses(ctx, known.Address)
}
