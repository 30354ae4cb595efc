package repair

import (
	"context"

	"github.com/distrifs/distrifs/internal/invariant"
	"github.com/distrifs/distrifs/meta/internal/state"
)

// checkPatrolled follows the patrol's visit to a region that was settled. Its counts must be the same,
// and a judgement of each chunk must agree, unless a change has been reported meanwhile.
func (sc *scan) checkPatrolled(ctx context.Context, region uint32, differ bool) {
	var unmet state.Chunk
	sc.cfg.Store.Read(func(st *state.State) {
		st.EachChunk(region*regionSlots, func(c state.Chunk) bool {
			inRegion := c.ID.Slot()/regionSlots == region
			reporting, _ := sc.cfg.Nodes.Unreported(c) // Infer may confirm those in mid-judgement, and tells no watcher
			if inRegion && reporting == 0 && c.Committed && !c.IsShard() && sc.Judge(sc.topology, st, c, sc.cfg.Nodes.Good(c)) != Meets {
				unmet = c
			}
			return inRegion
		})
	})
	switch {
	case ctx.Err() != nil: // the term has ended, and with it the reports
	case !differ && unmet.ID == 0, sc.survey.changes.has(region), !sc.topology.Equivalent(sc.cfg.Nodes.Topology()):
	case differ:
		invariant.Fail("the chunks from slot %d on have changed unreported, and now count %v", region*regionSlots, sc.survey.regions[region])
	default:
		invariant.Fail("a chunk that passes for settled does not meet its policy: %+v", unmet)
	}
}
