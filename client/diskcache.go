package client

import (
	"fmt"
	"math/rand/v2"

	"github.com/distrifs/distrifs/client/internal/diskcache"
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
