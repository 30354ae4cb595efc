package state

import (
	"time"

	"github.com/distrifs/distrifs/proto"
)

// Silence is how long a session has at least been absent. Zero: it has resumed.
type Silence struct {
	Session proto.SessionID
	Millis  uint32
}

func (f codec) silence(v *Silence) codec { return f.session(&v.Session).u32(&v.Millis) }

// Timeouts returns the zero value if none are logged.
func (s *State) Timeouts() Timeouts { return s.timeouts }

// Timeouts bound how long peers may rely on an answer of any master so far. It is also the command
// that sets them, which needs feature level 4.
type Timeouts struct {
	Lease     time.Duration // of a client's leases; 0: none are held
	Session   time.Duration
	DeadAfter time.Duration // of a chunkserver's right to serve
}

func (*Timeouts) Op() Op                     { return OpSetTimeouts }
func (c *Timeouts) Encode(dst []byte) []byte { return encode(c, dst) }

func (c *Timeouts) fields(f codec) codec {
	return f.duration(&c.Lease).duration(&c.Session).duration(&c.DeadAfter)
}

func (c *Timeouts) apply(s *State) Result {
	if c.Lease < 0 || c.Session <= 0 || c.DeadAfter <= 0 {
		return Result{Kind: proto.Invalid}
	}
	s.timeouts = *c
	return Result{}
}

// SetSilence records how long sessions have been absent, summed over terms. It needs feature level
// 4, and skips sessions that have ended.
type SetSilence struct{ Sessions []Silence }

func (*SetSilence) Op() Op                     { return OpSetSilence }
func (c *SetSilence) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *SetSilence) fields(f codec) codec     { return listOf(f, &c.Sessions, 8+4, codec.silence) }

func (c *SetSilence) apply(s *State) Result {
	for _, silence := range c.Sessions {
		if i := s.sessions.find(silence.Session); i != 0 {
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
	t.sessions.trie().walk(t.sessions.root, 0, func(i uint32) bool {
		if s := t.sessions.get(i); s.silence != 0 {
			w.put = writing(w.put).silence(&Silence{proto.SessionID(s.id), s.silence}).data
			w.next()
		}
		return true
	})
}

func (l *loader) loadTimeouts() {
	c := loadCommand[Timeouts](l)
	l.check(l.timeouts == Timeouts{} && l.execute(c).Kind == proto.OK, "timeouts out of range")
}

func (l *loader) loadSilence() {
	s := loadValue(l, codec.silence)
	ok := s.Session > l.silent && s.Millis != 0 && l.HasSession(s.Session)
	l.check(ok && l.execute(&SetSilence{[]Silence{s}}).Kind == proto.OK, "an absent session out of order or range")
	l.silent = s.Session
}
