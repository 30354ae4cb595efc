package datadir

import (
	"sync"
	"sync/atomic"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// SyncGate runs the syncs of one file or directory one at a time and remembers a failure. Linux
// reports a write-back error once per descriptor, so of two overlapping syncs one would otherwise
// succeed although its data is lost (L9).
type SyncGate struct {
	started   atomic.Uint64 // full syncs; raised inside the gate
	succeeded atomic.Uint64 // number of the last successful one
	failure   error         // used inside the gate

	once sync.Once
	busy chan struct{} // a lock, held across I/O
}

func (g *SyncGate) enter() {
	g.once.Do(func() { g.busy = make(chan struct{}, 1) })
	g.busy <- struct{}{}
}

func (g *SyncGate) leave() { <-g.busy }

// Err waits for a sync in progress, and returns the gate's failure, if any.
func (g *SyncGate) Err() error {
	g.enter()
	defer g.leave()
	return g.failure
}

// Sync makes everything durable that was written before the call. Callers that queue together
// share one call. An error is final unless retryable, which may be nil, accepts it.
func (g *SyncGate) Sync(call func() error, retryable func(error) bool) error {
	return g.syncFrom(g.started.Load()+1, call, retryable)
}

// syncFrom is Sync for a caller that is served by any sync whose number is at least first.
func (g *SyncGate) syncFrom(first uint64, call func() error, retryable func(error) bool) error {
	g.enter()
	defer g.leave()
	if g.failure != nil || g.succeeded.Load() >= first {
		return g.failure
	}
	number := g.started.Add(1)
	err := call()
	if err == nil {
		g.succeeded.Store(number)
	} else if retryable == nil || !retryable(err) {
		g.failure = err
	}
	return err
}

// WriteSynced syncs only p, but can receive the write-back error of any part of the file.
func (g *SyncGate) WriteSynced(file disk.File, p []byte, off int64) error {
	g.enter()
	defer g.leave()
	if g.failure == nil {
		g.failure = file.WriteSynced(p, off)
	}
	return g.failure
}

// SyncFile makes the changes of a file before mark durable. They must have been made since the
// directory was locked, because a shared sync reports no earlier failure.
func (d *Dir) SyncFile(file disk.File, gate *SyncGate, mark SyncMark) error {
	return d.shareSync(mark, gate, file.Sync, nil)
}

// SyncName makes the name of a chunk's file durable.
func (d *Dir) SyncName(id proto.ChunkID) error { return d.SyncNameAt(id, d.SyncMark()) }

// SyncNameAt is SyncName for a name that was given before mark.
func (d *Dir) SyncNameAt(id proto.ChunkID, mark SyncMark) error {
	return d.shareSync(mark, &d.dirSyncs[d.SubdirOf(id)], func() error {
		return d.withDescriptor(func() error { return d.fs.SyncDir(d.Subdir(id)) })
	}, IsShortage)
}

// SyncRoot makes the names in the top directory durable.
func (d *Dir) SyncRoot() error {
	return d.withDescriptor(func() error { return d.fs.SyncDir(d.path) })
}

// FlushCache empties the disk's write cache, which a bare syncfs may leave alone on XFS.
func (d *Dir) FlushCache() error { return d.lockFile.Sync() }
