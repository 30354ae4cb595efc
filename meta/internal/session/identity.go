package session

import (
	"fmt"

	"github.com/distrifs/distrifs/meta/internal/access"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// MaxPerIdentity is how many sessions an identity may have, so that one cannot fill the table.
const MaxPerIdentity = 4096

// Identity returns the identity that a session belongs to, or 0 if it has no credentials.
func (s *Session) Identity() uint64 { return s.identity.Load() }

// FindFor is Find for a caller, to whom the sessions of other identities do not exist.
func (t *Table) FindFor(who *access.Caller, id proto.SessionID) *Session {
	t.mu.RLock()
	s := t.byID[id]
	t.mu.RUnlock()
	if s == nil || s.Identity() != who.Identity && !who.MayUse(wire.SessionName(id), s.Identity()) {
		return nil
	}
	return t.Find(id)
}

// OpenFor is Open for a caller.
func (t *Table) OpenFor(who *access.Caller, hello *pb.Hello) (*Session, error) {
	if who.Identity != 0 && t.countOf(who.Identity) >= MaxPerIdentity {
		return nil, proto.E(proto.NoSpace, "open session", hello.Client, fmt.Sprintf("these credentials have %d sessions already", MaxPerIdentity))
	}
	s, err := t.Open(hello)
	if err != nil {
		return nil, err
	}
	return s, t.Bind(s, who)
}

func (t *Table) countOf(identity uint64) (count int) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for _, s := range t.byID {
		if s.Identity() == identity {
			count++
		}
	}
	return count
}

// Bind makes a session, which is new or a result of FindFor, the caller's for good.
func (t *Table) Bind(s *Session, who *access.Caller) error {
	if s.Identity() != who.Identity {
		if _, err := t.store.Propose(&state.BindSession{Session: s.ID, Identity: who.Identity}); err != nil {
			return &proto.Error{Kind: proto.KindOf(err), Op: "bind", Subject: wire.SessionName(s.ID), Err: err}
		}
		s.identity.Store(who.Identity)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	s.identityName = who.Name
	return nil
}
