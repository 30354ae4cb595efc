package coherence

import (
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
)

// PredatesQuotaOn reports whether a quota may apply to an inode, and the caller's client is not
// known to borrow credit for it. It gets no exclusive lease there, so the master sees each change.
func (c *Claim) PredatesQuotaOn(st *state.State, ino proto.InodeID) bool {
	if st.QuotaCount() == 0 || c.leases.cfg.Sessions.Supports(c.call.Session, proto.FeatureLevel13) {
		return false
	}
	v, _ := st.VolumeOf(ino)
	return !c.leases.cfg.Sessions.Supports(c.call.Session, st.QuotaLevel(v.ID))
}
