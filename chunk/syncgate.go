package chunk

import (
	"sync"
	"sync/atomic"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// syncGate runs the syncs of one file or directory one at a time and remembers a failure. Linux
// reports a write-back error once per descriptor, so of two overlapping syncs one would otherwise
// succeed although its data is lost (L9).
type syncGate struct {
	started atomic.Uint64 // full syncs; raised with mu held

	mu        sync.Mutex
	succeeded uint64 // number of the last full sync that did
	failure   error
}

// sync makes everything durable that was written before the call. Callers that queue together
// share one call. An error is final unless retryable, which may be nil, accepts it.
func (g *syncGate) sync(call func() error, retryable func(error) bool) error {
	arrived := g.started.Load()
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.failure != nil || g.succeeded > arrived {
		return g.failure
	}
	number := g.started.Add(1)
	err := call()
	if err == nil {
		g.succeeded = number
	} else if retryable == nil || !retryable(err) {
		g.failure = err
	}
	return err
}

// writeSynced syncs only p, but can receive the write-back error of any part of the file.
func (g *syncGate) writeSynced(file disk.File, p []byte, off int64) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.failure == nil {
		g.failure = file.WriteSynced(p, off)
	}
	return g.failure
}

// syncName makes the name of a chunk's file durable.
func (f *folder) syncName(id proto.ChunkID) error {
	return f.dirSyncs[uint8(id)].sync(func() error {
		return f.withDescriptor(func() error { return f.fs.SyncDir(f.dirOf(id)) })
	}, isShortage)
}
