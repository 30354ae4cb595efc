package replica

import (
	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/internal/invariant"
	"github.com/distrifs/distrifs/proto"
)

// All checks need mu.

// checkWrite precedes a change of a replica's blocks. Without the flag, a crash would leave them
// looking corrupt, or a replica that lacks them looking clean.
func (r *Replica) checkWrite() {
	if invariant.Enabled() && r.flags&chunkfile.FlagWriting == 0 {
		invariant.Fail("%s is written outside a dirty interval", r.subject())
	}
}

// checkServed precedes a client's read or write at version v.
func (r *Replica) checkServed(v proto.Version) {
	if !invariant.Enabled() || v&AsSalvage != 0 || v&AsWitness != 0 && !r.doubt.isCopy() {
		return
	}
	if r.unclean || r.incomplete || r.doubt != 0 || r.withheld != nil || len(r.mismatches) > 0 || r.flags&chunkfile.FlagUnclean != 0 {
		invariant.Fail("%s serves a client while it is unclean", r.subject())
	}
	if v != r.version || r.fence > v {
		invariant.Fail("%s serves version %d, with a fence at %d", r.subject(), v, r.fence)
	}
}

// checkFooter precedes a write of the footer. The next start has only the flags to go by.
func (r *Replica) checkFooter(flags uint32) {
	if !invariant.Enabled() || r.state != present {
		return
	}
	dropped := r.flags &^ flags
	if dropped&chunkfile.FlagWriting != 0 && (r.writes != r.synced || r.withheld != nil) {
		invariant.Fail("%s ends its dirty interval with unsynced or torn blocks", r.subject())
	}
	if dropped&(chunkfile.FlagUnclean|chunkfile.FlagsOfCopy) != 0 && r.unclean {
		invariant.Fail("%s loses the flags %#x while it is unclean", r.subject(), dropped)
	}
}
