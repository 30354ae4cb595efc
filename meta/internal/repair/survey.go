package repair

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/distrifs/distrifs/internal/invariant"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
)

// This file decides which regions a scan visits; see the package documentation. Effort is measured
// in slots: passing over a settled chunk counts one, which takes some tens of nanoseconds.
const (
	codingEffort  = 16      // to find that a chunk with a coded policy is settled
	examineEffort = 128     // for a chunk that is not
	stepEffort    = 1 << 18 // for each of a scan's reasons to visit regions
	recheckEffort = 1 << 17 // for each kind of recheck, unless it finds work
	patrolRegions = 8       // that a periodic scan visits for no reason
	smallRegions  = 16      // up to so many are rechecked for each census
)

// position is a place in the endless round of the table: the lap, then the region.
type position uint64

const oneLap position = 1 << 32

// survey is what the scans of a term know of the chunk table.
type survey struct {
	changes changes

	mu sync.Mutex // protects all below
	ledger
	stale      regionSet
	topology   *registry.Topology // of the last scan
	conditions conditions         // likewise
	at, until  position           // a sweep is under way while at is below until
	// leaving has the decommissioned chunkservers, and where the first sweep ends that knows of each.
	leaving map[proto.NodeID]position
	lapped  [2]bool // the kinds of rechecks that have been through their regions
	hot     hotChunks
	kept    keptCount
	visited uint64 // slots
}

// conditions are what the work on unsettled chunks depends on, as far as comparing it is cheap.
type conditions struct {
	mayCopy, mayConvert, anyLeaving, policies bool

	members   []condition
	atReserve []proto.NodeID
}

type condition struct {
	connected, known, roomy, gone bool
	waits                         int // how many of the timeouts for an absent member have passed
}

func (c *conditions) equal(o *conditions) bool {
	return c.mayCopy == o.mayCopy && c.mayConvert == o.mayConvert && c.anyLeaving == o.anyLeaving && c.policies == o.policies &&
		slices.Equal(c.members, o.members) && slices.Equal(c.atReserve, o.atReserve)
}

// beginScan takes in what has happened since the last scan. It needs survey.mu.
func (s *Scheduler) beginScan(mayCopy bool) *scan {
	v, nodes := &s.survey, s.cfg.Nodes
	sc := &scan{Scheduler: s, topology: nodes.Topology(), found: map[uint32][]item{}}
	sc.coding = s.cfg.Coding.BeginScan(sc.topology, mayCopy)
	sc.conditions = conditions{
		mayCopy: mayCopy, mayConvert: sc.coding.MayConvert(), anyLeaving: nodes.Leaving(), atReserve: sc.topology.AtReserve(s.chunkSize),
	}
	s.cfg.Store.Read(func(st *state.State) {
		sc.policies, sc.regions = st.HasPolicies(), (state.OutlinesOf(st).Slots()+regionSlots-1)/regionSlots
		first, count := state.OutlinesOf(st).Gap()
		sc.gap, sc.gapEnd = first/regionSlots, (first+count)/regionSlots
	})
	decommissioned := map[proto.NodeID]position{}
	for _, m := range nodes.Members(state.Chunk{Chain: sc.topology.Nodes()}) {
		c := condition{connected: m.Connected, known: m.Known, roomy: nodes.Roomy(m.Node), gone: m.Gone >= s.cfg.Delay}
		for _, timeout := range []time.Duration{s.cfg.DeadAfter, s.cfg.DeadAfter + s.cfg.Delay, s.cfg.DeadAfter + max(s.cfg.DeadAfter, s.cfg.Delay)} {
			if max(m.Silence, m.Unreachable) >= timeout {
				c.waits++
			}
		}
		sc.members = append(sc.members, c)
		if !sc.topology.InService(m.Node) {
			if decommissioned[m.Node] = v.leaving[m.Node]; decommissioned[m.Node] == 0 {
				decommissioned[m.Node] = v.at + oneLap
			}
		}
	}
	if v.topology == nil || !v.topology.Equivalent(sc.topology) {
		v.until = v.at + oneLap
	} else if !v.conditions.equal(&sc.conditions) {
		v.stale.addAll(&v.irregular)
		v.stale.addAll(&v.awaiting)
	}
	v.topology, v.conditions, v.leaving = sc.topology, sc.conditions, decommissioned
	v.changes.moveTo(&v.stale)
	v.hot.now = s.cfg.Now()
	return sc
}

// behind reports whether some findings are known to be outdated.
func (v *survey) behind() bool { return v.stale.Len() > 0 || v.at < v.until }

// catchUp visits outdated regions, up to a limit.
func (sc *scan) catchUp() {
	v := &sc.survey
	for limit := sc.effort + stepEffort; v.at < v.until && sc.effort < limit; {
		sc.visit(sc.advance())
	}
	for limit := sc.effort + stepEffort; v.stale.Len() > 0 && sc.effort < limit; {
		region, _ := v.stale.cycle()
		sc.visit(region)
	}
}

// advance returns the next region in the round.
func (sc *scan) advance() uint32 {
	v := &sc.survey
	region := uint32(v.at % oneLap)
	if v.at++; region+1 >= sc.regions {
		v.at += oneLap - v.at%oneLap
	} else if region == sc.gap && sc.gapEnd > region {
		v.at += position(sc.gapEnd - region - 1)
	}
	return region
}

// patrol visits a few regions that should not need it. So a change that nobody has reported delays
// repair, but does not prevent it.
func (sc *scan) patrol(ctx context.Context) {
	v := &sc.survey
	for i := uint32(0); i < min(patrolRegions, sc.regions) && !v.behind(); i++ {
		region := sc.advance()
		settled := v.settled(region)
		if differ := sc.visit(region); settled && invariant.Enabled() {
			sc.checkPatrolled(ctx, region, differ)
		}
	}
}

// recheck goes on through the unsettled regions, for the work that depends on time, on clients or on
// free space. Chunks that await a conversion for weeks do not hold up the irregular ones.
func (sc *scan) recheck() {
	v := &sc.survey
	for i, set := range []*regionSet{&v.irregular, &v.awaiting} {
		for limit, spare := sc.effort+stepEffort, recheckEffort; sc.effort < limit && spare > 0; {
			region, ok := set.next()
			if !ok {
				v.lapped[i] = true
				break
			}
			before := sc.effort
			if differ := sc.visit(region); !differ || len(sc.found[region]) == 0 {
				spare -= sc.effort - before
			}
		}
	}
	if v.lapped == [2]bool{true, true} {
		v.lapped = [2]bool{}
		v.hot.forgetOthers()
		sc.cfg.Coding.ForgetUnexamined()
	}
}

// mostUrgent lists about limit chunks that can be helped now. Each call goes on where the last has
// stopped, so that chunks which cannot be helped after all do not starve the others.
func (sc *scan) mostUrgent(limit int) (items []item) {
	most, patches := sc.effort+stepEffort+limit*examineEffort, 0
	for rank := range ranks {
		set, seen := &sc.survey.work[rank], 0
		listed := map[uint32]bool{}
		for seen < limit && len(items) < limit && sc.effort < most {
			cursor := set.cursor
			region, ok := set.cycle()
			if !ok || listed[region] {
				set.cursor = cursor
				break
			}
			listed[region] = true
			sc.visit(region)
			for _, it := range sc.found[region] {
				if it.rank() != rank {
					continue
				}
				if seen++; it.patch {
					patches++
				}
				if !it.patch || patches <= maxPatches {
					items = append(items, it)
				}
			}
		}
	}
	return items
}

// visit examines a region unless this scan has, and reports whether its findings have changed.
func (sc *scan) visit(region uint32) (differ bool) {
	sc.survey.stale.Put(region, false)
	if _, visited := sc.found[region]; visited {
		return false
	}
	sc.findings, sc.missingShared, sc.items = sc.findings[:0], sc.missingShared[:0], nil
	sc.cfg.Store.Read(func(st *state.State) { sc.examineRegion(st, region) })
	sc.found[region] = sc.items
	sc.effort += regionSlots
	sc.survey.visited += regionSlots
	return sc.survey.record(region, sc.findings, sc.missingShared)
}

// Visited counts the slots of the chunk table that scans have looked at.
func (s *Scheduler) Visited() uint64 {
	s.survey.mu.Lock()
	defer s.survey.mu.Unlock()
	return s.survey.visited
}
