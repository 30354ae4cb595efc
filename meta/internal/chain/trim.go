package chain

import (
	"context"

	"github.com/distrifs/distrifs/meta/internal/state"
)

// Trim shortens all replicas of an intact chunk to a length. It raises the version twice, and keeps
// the location hidden meanwhile:
//
//  1. All members adopt the next version, which fences every writer.
//  2. proceed decides that nothing beyond the length is needed. If it fails, no byte has changed.
//  3. The version after that is logged.
//  4. The members cut their replicas, if those still have the version of step 1.
//  5. They are resynced.
//
// No client ever learns the version of step 1 once step 3 is done. So a command that arrives late
// meets no newer write, and whatever interrupts step 4 leaves lagging members, which are made equal
// before they serve. The caller holds the chunk's lock.
func (m *Manager) Trim(ctx context.Context, c state.Chunk, length uint64, proceed func() error) error {
	defer m.BeginChange(c.ID)()
	defer m.fencing.hide(c.ID)()
	fenced, err := m.raise(ctx, c, c.Chain, Trim)
	if err != nil {
		return err
	}
	if !m.cfg.Nodes.Intact(&fenced) {
		return unavailable("not every replica has confirmed the new version")
	}
	if err := proceed(); err != nil {
		return err
	}
	next, err := m.Set(fenced, fenced.Chain, Trim)
	if err != nil {
		return err
	}
	for _, node := range fenced.Chain { // in turn, so that a power loss finds only one being written
		if err = m.cfg.Commands.Trim(ctx, node, fenced, length); err != nil {
			break
		}
	}
	if failed := m.Resync(ctx, next, next.Chain); err == nil && len(failed) > 0 {
		err = unavailable("not every replica has been resynced") // repair tries again
	}
	return err
}
