package coherence

import (
	"context"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
)

// WriteBackStores has the kernel write back the stores to mappings of some files, by dropping their pages.
// Before Linux 6.16 that does not wait for write-backs that had begun.
func (s *Tracker) WriteBackStores(ctx context.Context, nodes []uint64) error {
	done := make(chan struct{})
	go func() {
		defer close(done)
		syncx.Each(nodes, parallelDiscards, func(_ int, node uint64) { s.DropInherited(node) })
	}()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return proto.E(proto.Interrupted, "write back", "mapped pages", "the wait was ended")
	}
}
