package transport

import (
	"fmt"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/distrifs/distrifs/proto"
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
	f := Features{minor: uint32(m.size(initMinor)), flags: uint64(uint32(m.size(initFlags)))}
	if f.Has(fuse.CAP_INIT_EXT) {
		f.flags |= uint64(m.size(initFlags2)) << 32
	}
	return f, nil
}

// Has reports whether the kernel offers a capability.
func (f Features) Has(flag uint64) bool { return f.flags&flag != 0 }

// DropWaits reports whether invalidation waits for the write-backs in progress. That came with protocol
// 7.44 (Linux 6.16) and has no flag.
func (f Features) DropWaits() bool { return f.minor >= 44 }

// HasDirectWrites reports whether all writes may skip the page cache. That also needs mappings of such
// descriptors.
func (f Features) HasDirectWrites() bool {
	return f.Has(fuse.CAP_DIRECT_IO_ALLOW_MMAP) && f.DropWaits()
}

// CanPrune reports whether the kernel knows FUSE_NOTIFY_PRUNE, which came with protocol 7.45
// (Linux 6.18) and has no flag.
func (f Features) CanPrune() bool { return f.minor >= 45 }

// The protocol versions that brought requests without a flag.
const minorTmpfile, minorStatx = 37, 39

// Check fails if the kernel lacks the latest of the features that a mount needs. Without it, direct
// writes leave set-ID bits in place.
func (f Features) Check() error {
	if f.Has(fuse.CAP_HANDLE_KILLPRIV_V2) {
		return nil
	}
	return proto.E(proto.NotSupported, "check", "the kernel", "it lacks FUSE_HANDLE_KILLPRIV_V2, so a mount would give wrong results; use Linux 5.14 or later")
}

// Gap is an optional feature that the kernel lacks.
type Gap struct {
	Feature string
	Effect  string // what programs notice, as a clause
}

// Gaps lists the optional features that the kernel lacks.
func (f Features) Gaps() (gaps []Gap) {
	for _, w := range []struct {
		present      bool
		name, effect string
	}{
		{f.minor >= minorTmpfile, "FUSE_TMPFILE", "O_TMPFILE is not supported"},
		{f.Has(fuse.CAP_HAS_EXPIRE_ONLY), "FUSE_HAS_EXPIRE_ONLY", "the kernel caches no directory entries, so lookups are slower"},
		{f.Has(fuse.CAP_DIRECT_IO_ALLOW_MMAP), "FUSE_DIRECT_IO_ALLOW_MMAP", "read-write O_APPEND and O_DIRECT descriptors are slower, and callers that /proc hides cannot map files with MAP_SHARED"},
		{f.minor >= minorStatx, "FUSE_STATX", "statx reports no birth time"},
		{f.HasDirectWrites(), "protocol 7.44", "read-write descriptors write through the page cache, which is slower"},
		{f.CanPrune(), "FUSE_NOTIFY_PRUNE", "a memory limit does not bound the inodes that the kernel caches"},
	} {
		if !w.present {
			gaps = append(gaps, Gap{w.name, w.effect})
		}
	}
	return gaps
}
