package client

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"

	"github.com/distrifs/distrifs/client/internal/diskcache"
	"github.com/distrifs/distrifs/internal/warmup"
	"github.com/distrifs/distrifs/proto"
)

// Limits of [Options.CacheSize].
const (
	DefaultCacheSize = 10 << 30
	MinCacheSize     = diskcache.MinSize
)

// Memory of the disk cache.
const (
	maxCacheFiles  = 1 << 21 // of about 80 bytes each
	cacheQueueSize = 64 << 20
)

// DiskCacheStats describes the disk cache. All is zero without one.
type DiskCacheStats = diskcache.Stats

func (o *Options) checkDiskCache() error {
	invalid := func(detail string) error { return proto.E(proto.Invalid, "use disk cache", o.CacheDir, detail) }
	switch {
	case o.CacheDir == "" && o.CacheSize != 0:
		return invalid("it has a size but no directory")
	case o.CacheDir == "":
	case o.CacheSize != 0 && o.CacheSize < MinCacheSize:
		return invalid(fmt.Sprintf("its size must be at least %d MiB", MinCacheSize>>20))
	case o.NoLeases:
		return invalid("it needs leases")
	case o.CacheFS == nil && localDisk == nil:
		return invalid("it needs Linux")
	}
	return nil
}

// openDiskCache returns nil if there is to be none.
func (o *Options) openDiskCache() *diskcache.Cache {
	if o.CacheDir == "" {
		return nil
	}
	fsys := o.CacheFS
	if fsys == nil {
		fsys = localDisk
	}
	return diskcache.Open(diskcache.Config{
		FS: fsys, Dir: o.CacheDir, Size: positiveOr(o.CacheSize, DefaultCacheSize),
		MaxFiles: int(o.fit(maxCacheFiles)), QueueSize: o.fit(cacheQueueSize), Random: rand.Uint64, Logger: o.Logger,
	})
}

// DiskCacheError returns why the disk cache of a new mount stores nothing, or nil.
func (l MountLink) DiskCacheError() error {
	if l.Client.disk == nil {
		return nil
	}
	if err := l.Client.disk.OpenError(); err != nil {
		return err
	}
	s := l.Client.sessions.Peek(false)
	if s != nil && (s.Welcome().LeaseMs == 0 || proto.FeatureLevel(s.Welcome().FeatureLevel) < proto.FeatureLevel15) {
		return errNoDiskCaches
	}
	return nil
}

var errNoDiskCaches = errors.New("the master allows no disk caches: it needs leases and the newest feature level; see 'distrifs status'")

// WarmUp serves 'distrifs warmup'. f is nil for a directory.
func (l MountLink) WarmUp(ctx context.Context, f *File, req warmup.Request) (reply warmup.Reply) {
	c := l.Client
	var cached, fetched int64
	var err error
	switch {
	case c.disk == nil:
		return warmup.Reply{Outcome: warmup.CacheFailed, Message: "the mount has no disk cache; mount it with -o cache-dir=DIR"}
	case f == nil || req.Length == 0:
		c.awaitReleases(ctx) // a file that was just written is offered only after that
	default:
		if _, err = c.LeasePages(ctx, f.h.Inode()); err == nil {
			cached, fetched, err = f.h.WarmUp(ctx, req.Offset, int64(req.Length), req.Load)
		}
	}
	stats := c.disk.Stats()
	reply = warmup.Reply{Cached: uint64(cached), Fetched: uint64(fetched), Size: uint64(stats.Size), Evicted: stats.Evicted}
	switch kind := proto.KindOf(err); {
	case err == nil:
	case kind == proto.Busy && !c.cache.Offers.Seen():
		reply.Outcome, reply.Message = warmup.CacheFailed, errNoDiskCaches.Error()
	case kind == proto.NoSpace:
		reply.Outcome, reply.Message = warmup.CacheFailed, proto.ToFailure(err).Detail
	case kind == proto.Busy:
		reply.Outcome, reply.Message = warmup.FileFailed, proto.ToFailure(err).Detail
	default:
		reply.Outcome, reply.Message = warmup.FileFailed, err.Error()
	}
	return reply
}
