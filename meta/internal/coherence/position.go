package coherence

import (
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto/pb"
)

// positionOf returns what a client must remember to notice a rollback later, or nil.
func positionOf(st *state.State) *pb.LogPosition {
	h := state.HistoryOf(st)
	if !h.Tracked {
		return nil
	}
	return &pb.LogPosition{Epoch: uint64(h.Now.Epoch), Index: h.Now.Index}
}

// Position returns the log position for a finished reply, or nil if its grants carry one.
func (c *Claim) Position() (p *pb.LogPosition) {
	if c.Grants.GetPosition() == nil {
		c.leases.cfg.Store.Read(func(st *state.State) { p = positionOf(st) })
	}
	return p
}
