package coherence

import (
	"context"
	"slices"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
)

// A power cut may have taken the end of a file that was not synced. The file is shortened before a
// request sees it, if its chunkservers can tell. While they cannot, readers get no lease: a read
// that waits for those chunkservers would hold up the recall.

// doubtful returns a covered file that the request has yet to resolve, or 0.
func (c *Claim) doubtful(st *state.State) proto.InodeID {
	for _, ino := range c.covered() {
		if !c.ignoresDoubt && !slices.Contains(c.doubted, ino) && c.leases.InDoubt(st, ino) && !c.leases.heldExclusively(ino) {
			return ino
		}
	}
	return 0
}

func (c *Claim) resolveDoubt(ctx context.Context, ino proto.InodeID) {
	c.Release()
	c.doubted = append(c.doubted, ino)
	c.leases.cfg.Unsynced.Resolve(ctx, ino)
}

// withholds reports whether a reader gets no lease on a file that is still in doubt.
func (c *Claim) withholds(ino proto.InodeID) bool {
	return !c.NeedLength && slices.Contains(c.doubted, ino) && c.leases.InDoubt(c.st, ino)
}

// InDoubt reports whether a file may be about to lose its unsynced data. It runs inside store.Read.
func (l *Leases) InDoubt(st *state.State, ino proto.InodeID) bool {
	return l.cfg.Unsynced != nil && l.cfg.Unsynced.InDoubt(st, ino)
}
