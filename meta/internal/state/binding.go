package state

import "github.com/distrifs/distrifs/proto"

// BindSession records the identity that a session belongs to. It needs feature level 5. A session
// that is bound to another identity fails with NotPermitted.
type BindSession struct {
	Session  proto.SessionID
	Identity uint64 // not 0
}

func (*BindSession) Op() Op                     { return OpBindSession }
func (c *BindSession) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *BindSession) fields(f codec) codec     { return f.session(&c.Session).u64(&c.Identity) }

func (c *BindSession) apply(s *State) Result {
	i := s.sessions.find(c.Session)
	switch {
	case c.Identity == 0:
		return Result{Kind: proto.Invalid}
	case i == 0:
		return Result{Kind: proto.SessionExpired}
	}
	if bound := s.sessions.get(i).identity; bound != 0 && bound != c.Identity {
		return Result{Kind: proto.NotPermitted}
	}
	s.sessions.mut(i).identity = c.Identity
	return Result{}
}

func (w *checkpointWriter) bindings(t *tables) {
	w.begin(sectionBindings)
	t.sessions.trie().walk(t.sessions.root, 0, func(i uint32) bool {
		if s := t.sessions.get(i); s.identity != 0 {
			w.put = (&BindSession{proto.SessionID(s.id), s.identity}).Encode(w.put)
			w.next()
		}
		return true
	})
}

func (l *loader) loadBinding() {
	c := loadCommand[BindSession](l)
	l.check(c.Session > l.bound && l.execute(c).Kind == proto.OK, "a session's identity out of order or range")
	l.bound = c.Session
}

// SessionIdentity returns the identity that a session is bound to, or 0.
func (s *State) SessionIdentity(id proto.SessionID) uint64 {
	if i := s.sessions.find(id); i != 0 {
		return s.sessions.get(i).identity
	}
	return 0
}
