package transport

import (
	"encoding/binary"
	"fmt"
	"log/slog"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// Features is what the kernel offers in its INIT request. Distributions backport features without
// raising the protocol version, so decisions go by flags wherever a flag exists.
type Features struct {
	minor uint32
	flags uint64

	Request, Reply []byte // of INIT, for a successor
}

// Offsets in an INIT request (fuse.h: fuse_init_in).
const (
	initMinor  = headerEnd + 4
	initFlags  = headerEnd + 12
	initFlags2 = headerEnd + 16 // only with FUSE_INIT_EXT
)

func parseInit(m message) (Features, error) {
	if m.op() != opInit || len(m) < initFlags+4 {
		return Features{}, fmt.Errorf("expected INIT from the kernel, got request %d (%d bytes)", m.op(), len(m))
	}
	order := binary.NativeEndian
	f := Features{minor: order.Uint32(m[initMinor:]), flags: uint64(order.Uint32(m[initFlags:]))}
	if f.Has(fuse.CAP_INIT_EXT) && len(m) >= initFlags2+4 {
		f.flags |= uint64(order.Uint32(m[initFlags2:])) << 32
	}
	return f, nil
}

// Has reports whether the kernel offers a capability.
func (f Features) Has(flag uint64) bool { return f.flags&flag != 0 }

// BypassesNewFiles reports whether new files may skip the page cache. That needs
// mappings of such descriptors, and invalidation that waits for write-back. The latter came with
// protocol 7.44 (Linux 6.16) and has no flag.
func (f Features) BypassesNewFiles() bool {
	return f.Has(fuse.CAP_DIRECT_IO_ALLOW_MMAP) && f.minor >= 44
}

var wantedFeatures = []struct {
	flag         uint64
	name, effect string
}{
	{fuse.CAP_MAX_PAGES, "FUSE_MAX_PAGES", "reads and writes are split into requests of 128 KiB"},
	{fuse.CAP_HANDLE_KILLPRIV_V2, "FUSE_HANDLE_KILLPRIV_V2", "direct writes and appends may leave set-id bits in place"},
	{fuse.CAP_HAS_EXPIRE_ONLY, "FUSE_HAS_EXPIRE_ONLY", "the kernel caches no directory entries, so lookups are slower"},
	{fuse.CAP_DIRECT_IO_ALLOW_MMAP, "FUSE_DIRECT_IO_ALLOW_MMAP", "read-write O_APPEND and O_DIRECT descriptors are slower"},
}

// LogMissing logs the wanted features that the kernel lacks.
func (f Features) LogMissing(log *slog.Logger) {
	for _, w := range wantedFeatures {
		if !f.Has(w.flag) {
			log.Info("the kernel lacks a FUSE feature", "feature", w.name, "effect", w.effect)
		}
	}
}
