package coherence

import (
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
)

// flagsAllowWriter reports whether an inode's flags let the caller write to it under a lease. That is
// so for an append-only file, unless the client predates flags: it would write back operations that
// fail, and lose those that follow them.
func (c *Claim) flagsAllowWriter(st *state.State, ino proto.InodeID) bool {
	flags := st.Flags(ino)
	return flags == 0 || flags == proto.AppendOnly && c.leases.cfg.Sessions.Supports(c.call.Session, proto.FeatureLevel10)
}
