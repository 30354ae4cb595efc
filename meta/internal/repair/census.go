package repair

import (
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/meta/state"
)

// Verdict says how a committed chunk stands against its policy. A replica on a chunkserver that is
// still reporting is not held against it.
type Verdict uint8

// The verdicts, from best to worst. A chunk gets the worst that applies.
const (
	Meets      Verdict = iota
	Converting         // it is to be trimmed, encoded or decoded
	Misplaced          // its copies share a failure domain
	Unlabeled          // it is on chunkservers without the label
	Short              // its policy wants more replicas than it has members, all of which are good
	Degraded           // it has lost replicas
	Missing
)

// IsConversion reports whether the verdict is what a change of policy leaves behind.
func (v Verdict) IsConversion() bool { return v == Converting || v == Unlabeled || v == Short }

// Judge returns the verdict on a committed chunk that has so many good replicas.
func (s *Scheduler) Judge(t *registry.Topology, st *state.State, c state.Chunk, good int) Verdict {
	if c.Coded() {
		return s.judgeCoded(t, c)
	}
	if wanted := replicas(c); good < wanted {
		switch reporting, expected := s.cfg.Nodes.Unreported(c); {
		case good+reporting+expected == 0:
			return Missing
		case good+reporting >= wanted:
			return Meets
		case good+reporting == len(c.Chain) && st.HasPolicies():
			return Short
		}
		return Degraded
	}
	switch {
	case s.Misplaced(t, c):
		if !t.Labeled(c.Chain, rule(c)) {
			return Unlabeled
		}
		return Misplaced
	case len(c.Chain) > replicas(c) && st.HasPolicies(), st.WantsShards(c):
		return Converting
	}
	return Meets
}

// Census counts the committed chunks that do not meet their policies.
type Census struct {
	UnderReplicated, Missing, Misplaced uint64
	Converting, ConvertingBytes         uint64 // these may be under-replicated or misplaced too
	Coded                               CodedCensus
}

// Count judges a chunk and adds it to a census. It passes over uncommitted chunks and shards.
func (s *Scheduler) Count(n *Census, t *registry.Topology, st *state.State, c state.Chunk, good int) Verdict {
	if !c.Committed || c.IsShard() {
		return Meets
	}
	v := s.Judge(t, st, c, good)
	switch v {
	case Misplaced, Unlabeled:
		n.Misplaced++
	case Short, Degraded:
		n.UnderReplicated++
	case Missing:
		n.Missing++
	}
	if c.Coded() {
		n.Coded.add(v)
	}
	if v.IsConversion() {
		n.Converting++
		n.ConvertingBytes += s.Length(st, c)
	}
	return v
}

// Census returns the counts of the latest scan, if one has finished in this term.
func (s *Scheduler) Census() (census Census, known bool) {
	s.queue.mu.Lock()
	defer s.queue.mu.Unlock()
	if s.queue.backlog.census == nil {
		return Census{}, false
	}
	return *s.queue.backlog.census, true
}
