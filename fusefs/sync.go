package fusefs

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"

	"github.com/distrifs/distrifs/client/hooks"
	"github.com/distrifs/distrifs/fusefs/internal/sentinel"
	"github.com/distrifs/distrifs/fusefs/internal/transport"
	"github.com/distrifs/distrifs/proto"
)

var errEarlierWrite = proto.E(proto.IO, "sync", "written data", "an earlier write has failed; the mount's log has the cause")

// mountSyncs is the state of the syncs of the whole mount: syncfs, and fsync of the root.
type mountSyncs struct {
	sentinel *sentinel.Sentinel // nil if syncfs cannot reach the mount
	// lax is the kernel if its drops of pages ignore the write-backs in progress, and otherwise nil.
	lax *transport.Device

	// Both kinds of sync report each failure once: of a write-back, or of an earlier syncfs.
	failures, toldRoot, toldSyncFS atomic.Uint64
}

// startSyncs precedes the first request after INIT.
func (s *Server) startSyncs(dropWaits bool) {
	if !dropWaits {
		s.fs.syncs.lax = s.kernel
	}
	if !s.quirks.NoSyncFS && s.device != "" {
		s.fs.syncs.sentinel = sentinel.New(s.kernel, s.fs, s.device, s.fs.threads.Visible, s.fs.log)
	}
}

// mappableNodes returns the open files that can be mapped for writing.
func (s *fileSystem) mappableNodes() (nodes []uint64) {
	for _, h := range s.files.all() {
		if h.mappable() {
			nodes = append(nodes, h.node)
		}
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}

// OpenFiles implements sentinel.Mount.
func (s *fileSystem) OpenFiles() (open, mappable bool) {
	return len(s.files.all()) > 0, len(s.mappableNodes()) > 0
}

// saveStores passes the stores to mappings to the client. request is 0 for the sentinel's.
func (s *fileSystem) saveStores(ctx context.Context, request uint64) (err error) {
	nodes, lax := s.mappableNodes(), s.syncs.lax
	if len(nodes) == 0 {
		return s.caches.DrainDeferred(ctx)
	}
	if lax != nil {
		lax.AwaitRetrieved()
	}
	if err = s.caches.WriteBackStores(ctx, nodes); err == nil && lax != nil {
		request, err = s.syncs.sentinel.Barrier(request)
	}
	if err == nil && lax != nil {
		err = lax.AwaitWriteBacks(ctx, request)
	}
	return cmp.Or(err, s.caches.DrainDeferred(ctx))
}

// syncRoot makes everything durable that was written through the mount, and reports all losses.
func (s *fileSystem) syncRoot(ctx context.Context, request uint64) error {
	err := cmp.Or(s.saveStores(ctx, request), s.backend.Sync(ctx))
	if proto.KindOf(err) == proto.Interrupted {
		return err
	}
	return cmp.Or(err, s.marker.losses.takeAll(), reportOnce(&s.syncs.toldRoot, s.syncs.failures.Load()))
}

// SyncChanges implements sentinel.Mount.
func (s *fileSystem) SyncChanges(ctx context.Context) error {
	err := s.backend.SyncKeepingLosses(ctx)
	if err != nil && ctx.Err() == nil {
		s.syncs.failures.Add(1)
	}
	return err
}

// SyncFS implements sentinel.Mount. Its caller may be sync(2) or nobody, so each file and directory keeps
// its own error. Even a hard mount gives up, because no signal ends the wait and an unmount would join it.
func (s *fileSystem) SyncFS(ctx context.Context) error {
	ctx, stop := s.untilStall(ctx)
	defer stop()
	err := cmp.Or(s.saveStores(ctx, 0), s.SyncChanges(ctx))
	if err == nil || ctx.Err() == nil {
		err = cmp.Or(err, reportOnce(&s.syncs.toldSyncFS, s.syncs.failures.Load()+s.backend.WriteErrors()))
	}
	return err
}

func reportOnce(told *atomic.Uint64, failures uint64) error {
	for before := told.Load(); before < failures; before = told.Load() {
		if told.CompareAndSwap(before, failures) {
			return errEarlierWrite
		}
	}
	return nil
}

// untilStall returns a context that ends if the servers of a hard mount save nothing.
func (s *fileSystem) untilStall(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, stop := context.WithCancel(ctx)
	if s.hard {
		go func() {
			defer stop()
			hooks.Mount(s.client).AwaitStall(ctx)
		}()
	}
	return ctx, stop
}
