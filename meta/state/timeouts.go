package state

import (
	"time"

	"github.com/distrifs/distrifs/proto"
)

// Timeouts bound how long peers may rely on an answer of any master so far. It is also the command
// that sets them, which needs feature level 4. Payload: the three fields as u64 nanoseconds.
type Timeouts struct {
	Lease     time.Duration // of a client's leases; 0: none are held
	Session   time.Duration
	DeadAfter time.Duration // of a chunkserver's right to serve
}

// SetSilence records how long sessions have been absent, summed over terms. It needs feature level
// 4, and skips sessions that have ended. Payload: u32 count, then u64 session and u32 milliseconds.
type SetSilence struct{ Sessions []Silence }

// Silence is how long a session has at least been absent. Zero: it has resumed.
type Silence struct {
	Session proto.SessionID
	Millis  uint32
}

const silenceBytes = 8 + 4

// Op returns the operation code.
func (*Timeouts) Op() Op { return OpSetTimeouts }

// Op returns the operation code.
func (*SetSilence) Op() Op { return OpSetSilence }

// Encode appends the payload to dst.
func (c *Timeouts) Encode(dst []byte) []byte {
	p := (*put)(&dst)
	p.u64(uint64(c.Lease))
	p.u64(uint64(c.Session))
	p.u64(uint64(c.DeadAfter))
	return dst
}

// Encode appends the payload to dst.
func (c *SetSilence) Encode(dst []byte) []byte {
	p := (*put)(&dst)
	p.u32(uint32(len(c.Sessions)))
	for _, s := range c.Sessions {
		p.silence(s)
	}
	return dst
}

func (p *put) silence(s Silence) {
	p.u64(uint64(s.Session))
	p.u32(s.Millis)
}

func (t *take) silence() Silence { return Silence{proto.SessionID(t.u64()), t.u32()} }

func (t *take) timeoutsRecord() *Timeouts {
	return &Timeouts{time.Duration(t.u64()), time.Duration(t.u64()), time.Duration(t.u64())}
}

func decodeSetSilence(t *take) *SetSilence {
	c := &SetSilence{}
	for range t.count(silenceBytes) {
		c.Sessions = append(c.Sessions, t.silence())
	}
	return c
}

// Timeouts returns the zero value if none are logged.
func (s *State) Timeouts() Timeouts { return s.timeouts }

func (s *State) setTimeouts(c *Timeouts) Result {
	if s.level < proto.FeatureLevel4 || c.Lease < 0 || c.Session <= 0 || c.DeadAfter <= 0 {
		return Result{Kind: proto.Invalid}
	}
	s.timeouts = *c
	return Result{}
}

func (s *State) setSilence(c *SetSilence) Result {
	if s.level < proto.FeatureLevel4 {
		return Result{Kind: proto.Invalid}
	}
	for _, silence := range c.Sessions {
		if i := s.session(silence.Session); i != 0 {
			s.sessions.mut(i).silence = silence.Millis
		}
	}
	return Result{}
}

func (w *checkpointWriter) timeouts(t *tables) {
	w.begin(sectionTimeouts)
	if t.timeouts != (Timeouts{}) {
		w.put = t.timeouts.Encode(w.put)
	}
}

func (w *checkpointWriter) silences(t *tables) {
	w.begin(sectionSilences)
	t.sessionTrie().walk(t.sessionRoot, 0, func(i uint32) bool {
		if s := t.sessions.get(i); s.silence != 0 {
			w.silence(Silence{proto.SessionID(s.id), s.silence})
			w.next()
		}
		return true
	})
}

func (l *loader) loadTimeouts() {
	c := l.timeoutsRecord()
	l.check(l.timeouts == Timeouts{} && l.setTimeouts(c).Kind == proto.OK, "timeouts out of range")
}

func (l *loader) loadSilence() {
	s := l.silence()
	ok := s.Session > l.silent && s.Millis != 0 && l.HasSession(s.Session)
	l.check(ok && l.setSilence(&SetSilence{[]Silence{s}}).Kind == proto.OK, "an absent session out of order or range")
	l.silent = s.Session
}
