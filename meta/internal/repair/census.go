package repair

import (
	"context"
	"time"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
)

// Verdict says how a committed chunk stands against its policy. A replica on a chunkserver that is
// still reporting is not held against it.
type Verdict uint8

// The verdicts, from best to worst. A chunk gets the worst that applies.
const (
	Meets      Verdict = iota
	Converting         // it is to be trimmed, encoded, decoded or moved to another tier
	Misplaced          // its copies share a failure domain
	Unlabeled          // it is on chunkservers without the label
	Short              // its policy wants more replicas than it has members, all of which are good
	Degraded           // it has lost replicas, or they await a resync
	Missing            // no running chunkserver can read its data
)

// IsConversion reports whether the verdict is what a change of policy leaves behind.
func (v Verdict) IsConversion() bool { return v == Converting || v == Unlabeled || v == Short }

// Judge returns the verdict on a committed chunk that has so many good replicas.
func (s *Scheduler) Judge(t *registry.Topology, st *state.State, c state.Chunk, good int) Verdict {
	if c.Changed {
		return Missing
	}
	if c.Coded() {
		return s.judgeCoded(t, c)
	}
	wanted := replicas(c)
	if good < wanted { // before Unreported, or a member that ends its report between them counts twice
		good = max(good, s.cfg.Chains.Redundancy(c))
	}
	if good < wanted {
		reporting, expected := s.cfg.Nodes.Unreported(c)
		if reporting+expected == 0 { // the last reports may have come since good was counted
			good = max(good, s.cfg.Nodes.Good(c))
		}
		switch {
		case good+reporting+expected == 0 && !s.cfg.Chains.Health(c).WillServe():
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
	case len(c.Chain) > replicas(c) && st.HasPolicies(), s.wantsShards(st, c), s.changesTier(t, st, c):
		return Converting
	}
	return Meets
}

// IsMissing reports whether a census would count a chunk as missing.
func (s *Scheduler) IsMissing(st *state.State, c state.Chunk) bool {
	good := s.cfg.Nodes.Good(c)
	suspect := good == 0 // which spares most chunks the cost of a topology
	if c.Coded() {
		suspect = !s.cfg.Nodes.Complete(c)
	}
	return c.Changed || c.Committed && suspect && s.Judge(s.cfg.Nodes.Topology(), st, c, good) == Missing
}

// Census counts the committed chunks that do not meet their policies.
type Census struct {
	UnderReplicated, Missing, Misplaced uint64
	Converting, ConvertingBytes         uint64 // these may be under-replicated or misplaced too
	Unlabeled                           uint64 // of Misplaced
	MissingKept                         uint64 // of Missing: only snapshots or the trash have them
	Coded                               CodedCensus
	ByPolicy                            map[proto.Policy]*PolicyCensus
}

// PolicyCensus counts the committed chunks of one policy.
type PolicyCensus struct {
	Chunks, Converting uint64
	Unmet              uint64 // readable, but not as the policy asks
}

// requested reports whether only a policy explains a chunk's verdict. Writes during an outage also
// leave chains short, though not below min-replicas, and every move makes one too long.
func (s *Scheduler) requested(v Verdict, t *registry.Topology, st *state.State, c state.Chunk, good int) bool {
	switch v {
	case Short:
		return len(c.Chain) < int(c.Policy.MinReplicas)
	case Converting:
		return c.Coded() || good > replicas(c) || s.wantsShards(st, c) || s.changesTier(t, st, c)
	}
	return v.IsConversion()
}

// count judges a chunk that is no shard, and adds it to the region's findings.
func (sc *scan) count(st *state.State, c state.Chunk, policy uint32, good int) Verdict {
	if !c.Committed {
		return Meets
	}
	f, v := &sc.findings, sc.Judge(sc.topology, st, c, good)
	if v == Meets {
		return v
	}
	if f.add(chunksOfVerdict, uint32(v), 1); c.Coded() {
		f.add(codedOfVerdict, uint32(v), 1)
	}
	switch {
	case v != Missing:
		f.add(unmetOfPolicy, policy, 1)
	case c.References > 0:
		sc.missingShared = append(sc.missingShared, c.ID)
	case isKept(st, c.ID, nil):
		f.add(missingKept, 0, 1)
	}
	if sc.requested(v, sc.topology, st, c, good) {
		f.add(convertingOfPolicy, policy, 1)
		f.add(convertingBytes, 0, sc.Length(st, c))
	}
	return v
}

func isKept(st *state.State, id proto.ChunkID, places []state.Place) bool {
	use, known := st.UseOf(id, places)
	return known && len(use.Files) == 0
}

// Only a scan of the whole table finds the files of a shared chunk, so that is done seldom. Until
// then, and beyond maxMissing, missing shared chunks count as those of live files.
const (
	maxMissing   = 1 << 16
	keptInterval = time.Microsecond // for each slot of the table
)

// keptCount is how many missing shared chunks no live file has.
type keptCount struct {
	chunks  uint64
	changes uint64 // ledger.missingChanges when it was taken
	at      time.Time
}

// countKept renews that count if it is due.
func (s *Scheduler) countKept(ctx context.Context) {
	v := &s.survey
	var ids []proto.ChunkID
	v.mu.Lock()
	count := keptCount{changes: v.missingChanges, at: s.cfg.Now()}
	if regions := len(v.regions); regions <= smallRegions || count.at.Sub(v.kept.at) >= time.Duration(regions)*regionSlots*keptInterval {
		for _, some := range v.missingShared {
			if ids = append(ids, some...); len(ids) >= maxMissing {
				break
			}
		}
	}
	if v.mu.Unlock(); len(ids) == 0 {
		return
	}
	for id, places := range s.cfg.Store.Places(ctx, ids) {
		s.cfg.Store.Read(func(st *state.State) {
			if isKept(st, id, places) {
				count.chunks++
			}
		})
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	v.kept = count
}

// Census counts the chunks, with a bounded effort. Its counts are current unless more has just
// changed than that covers; scans then complete them, and until then they lag.
func (s *Scheduler) Census(ctx context.Context) (census Census, current bool) {
	v, mayCopy := &s.survey, !s.cfg.InSafeMode()
	v.mu.Lock()
	sc := s.beginScan(mayCopy)
	if v.irregular.Len()+v.awaiting.Len() <= smallRegions {
		v.stale.addAll(&v.irregular)
		v.stale.addAll(&v.awaiting)
	}
	sc.catchUp()
	if v.mu.Unlock(); sc.regions <= smallRegions {
		s.countKept(ctx)
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	s.cfg.Store.Read(func(st *state.State) { census = v.census(st) })
	if current = !v.behind(); !current {
		syncx.Notify(s.cfg.Wake)
	}
	return census, current
}

// Counted reports whether scans have been through all chunks in this term.
func (s *Scheduler) Counted() bool {
	s.survey.mu.Lock()
	defer s.survey.mu.Unlock()
	return s.survey.at >= oneLap
}

func (v *survey) census(st *state.State) Census {
	with := func(verdict Verdict) uint64 { return v.total(chunksOfVerdict, uint32(verdict)) }
	n := Census{
		UnderReplicated: with(Short) + with(Degraded), Missing: with(Missing), MissingKept: v.total(missingKept, 0),
		Misplaced: with(Misplaced) + with(Unlabeled), Unlabeled: with(Unlabeled), ConvertingBytes: v.total(convertingBytes, 0),
		Coded:    CodedCensus{st.Stats().Coded, v.total(codedOfVerdict, uint32(Degraded)), v.total(codedOfVerdict, uint32(Missing))},
		ByPolicy: map[proto.Policy]*PolicyCensus{},
	}
	if v.kept.changes == v.missingChanges {
		n.MissingKept += v.kept.chunks
	}
	for c, chunks := range v.totals {
		if c.kind != chunksOfPolicy {
			continue
		}
		p, _ := st.PolicyByNumber(c.of)
		if n.ByPolicy[p] == nil {
			n.ByPolicy[p] = &PolicyCensus{}
		}
		own, converting := n.ByPolicy[p], v.total(convertingOfPolicy, c.of)
		own.Chunks, own.Unmet, own.Converting = own.Chunks+chunks, own.Unmet+v.total(unmetOfPolicy, c.of), own.Converting+converting
		n.Converting += converting
	}
	return n
}

// ToMove returns how many chunks still have to leave a chunkserver. For a decommissioned one, that
// is known only when scans have been through all chunks since the request.
func (s *Scheduler) ToMove(node proto.NodeID) (chunks uint64, known bool) {
	v := &s.survey
	v.mu.Lock()
	defer v.mu.Unlock()
	chunks = v.total(chunksToLeave, uint32(node))
	until, leaving := v.leaving[node]
	return chunks, leaving && v.at >= until
}
