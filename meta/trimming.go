package meta

import (
	"context"

	"github.com/distrifs/distrifs/meta/internal/trim"
	"github.com/distrifs/distrifs/proto"
)

func (t *term) newTrimmer(cfg *Config) *trim.Trimmer {
	return trim.New(trim.Config{
		Store: t.store, Nodes: t.nodes, Commands: t.commands, Locks: &t.chunkLocks, Chains: t.chains, Coding: t.coding,
		Log: cfg.Logger, Now: cfg.Now, Ages: t.aging.Ages, Rate: cfg.RepairRate, Revoke: t.leases.Revoke, Diverged: t.scrub.Precheck,
		MayRun: func() bool {
			return !t.inSafeMode() && t.freshness.IsConfirmed() && t.sessions.GraceOver()
		},
		EndKeptOpen: func(ctx context.Context, ino proto.InodeID) {
			if t.sessions.TakeKeepable(ino) {
				t.leases.EndKeptOpen(ctx, ino)
			}
		},
		MayHaveWriter: func(ino proto.InodeID) bool { // in the order in which a session passes through these
			open, _ := t.sessions.Writers(ino)
			return open || t.sessions.AnyEnding() || t.tombstones.MayReclaim(ino)
		},
	})
}
