package session

import (
	"math"
	"slices"

	"github.com/distrifs/distrifs/meta/internal/state"
)

// A dead client's session holds up the grace period for one lease time. If terms were shorter than
// that and each began to count anew, it would never end. So the silence of absent sessions is
// logged, and the next term continues the count. A session is answered only after its logged
// silence has been cleared.

const silenceBatch = 1 << 12 // sessions in one record

// LogSilence logs how long the absent sessions have been silent.
func (t *Table) LogSilence() error {
	if t.GraceOver() {
		return nil
	}
	t.logging <- struct{}{}
	defer func() { <-t.logging }()
	var list []state.Silence
	t.mu.Lock()
	now := t.Now()
	for _, s := range t.matching(func(s *Session) bool { return s.absent && !s.resuming }) {
		s.silenceLogged = true
		list = append(list, state.Silence{Session: s.ID, Millis: uint32(min(now.Sub(s.renewed).Milliseconds(), math.MaxUint32))})
	}
	t.mu.Unlock()
	for batch := range slices.Chunk(list, silenceBatch) {
		if _, err := t.store.Propose(&state.SetSilence{Sessions: batch}); err != nil {
			return err
		}
	}
	return nil
}

// ClearSilence must succeed before a resuming session is welcomed.
func (t *Table) ClearSilence(s *Session) error {
	t.mu.Lock()
	logged := s.silenceLogged
	s.resuming = true
	t.mu.Unlock()
	if !logged {
		return nil
	}
	t.logging <- struct{}{} // a record that names the session may be on its way to the log
	<-t.logging
	if _, err := t.store.Propose(&state.SetSilence{Sessions: []state.Silence{{Session: s.ID}}}); err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	s.silenceLogged = false
	return nil
}
