package fusefs

import (
	"cmp"
	"log/slog"
	"math"

	"github.com/prometheus/procfs"

	"github.com/distrifs/distrifs/fusefs/internal/transport"
)

// Each request in progress holds a buffer, and the kernel sends as many asynchronous ones as it is
// allowed to. So a memory limit shrinks their number and the size of reads. Writes keep their size,
// because an append is atomic only within one request.

const (
	smallMemory    = 2 << 30 // bytes, below which reads are small
	smallRead      = 256 << 10
	smallReadAhead = 1 << 20

	// minBackground leaves slots beside those that read-ahead (transport.Congested) or writes that
	// wait for pages (package coherence) can take.
	minBackground = 128
)

func (o *Options) hasSmallMemory() bool { return 0 < o.MemoryLimit && o.MemoryLimit < smallMemory }

// maxRead is the largest READ in bytes.
func (o *Options) maxRead() int {
	if o.hasSmallMemory() {
		return smallRead
	}
	return maxWrite
}

func (o *Options) defaultReadAhead() int64 {
	if o.hasSmallMemory() {
		return smallReadAhead
	}
	return 4 << 20
}

// maxBackground limits the read-ahead, write-back and asynchronous requests of all files together.
// Requests for an unreachable chunk keep their slots, so a program that reaches the limit can stall
// the whole mount. Only running out of memory is worse.
func (o *Options) maxBackground() int {
	if o.MemoryLimit <= 0 {
		return math.MaxUint16
	}
	return int(min(max(o.MemoryLimit/4/maxWrite, minBackground), math.MaxUint16))
}

// maxDropping leaves some of those slots to the pages that writes wait for. Each write also blocks a thread.
func (o *Options) maxDropping() int { return min(o.maxBackground(), 1024) - minBackground/4 }

// mayOverflow reports whether further copies of mapped pages may take so many bytes. The kernel cannot
// reclaim them, so they leave twice as much available.
func (o *Options) mayOverflow(size int64) bool {
	available := meminfo().MemAvailableBytes
	return available != nil && size <= int64(*available/2) && (o.MemoryLimit <= 0 || size <= o.MemoryLimit/8)
}

// The memory that a mount needs for each of these, with room for everything else. One user gets half.
const (
	memoryPerHandle   = 8 << 10
	memoryPerOwner    = 2 << 10
	memoryPerLockWait = 128 << 10
	maxHandles        = 1 << 20 // as many inodes as the master lets a session open
	maxOwners         = 1 << 19 // a succession.Store has records for more
	maxDirPageBytes   = 64 << 20
)

// memory is what the mount may use.
func (o *Options) memory() int64 {
	if o.MemoryLimit > 0 {
		return o.MemoryLimit
	}
	return int64(*cmp.Or(meminfo().MemTotalBytes, new(uint64(smallMemory))))
}

// callMemory bounds the calls in progress. From 256 MiB on, one user's share has room for maxBackground
// asynchronous writes and some other calls.
func (o *Options) callMemory() int { return int(o.memory() / 8 * 5) }

// meminfo is empty if /proc does not tell.
func meminfo() (memory procfs.Meminfo) {
	if proc, err := procfs.NewDefaultFS(); err == nil {
		memory, _ = proc.Meminfo()
	}
	return memory
}

// bounds limit what open handles and waits for locks hold.
type bounds struct {
	handleShares, ownerShares, waitShares *shares
	dirPages                              *dirPages
}

func newBounds(memory int64, log *slog.Logger) bounds {
	return bounds{
		handleShares: newShares("open files and directories", int(min(memory/memoryPerHandle, maxHandles)), log),
		ownerShares:  newShares("owners of locks", int(min(memory/memoryPerOwner, maxOwners)), log),
		waitShares:   newShares("waits for locks", int(memory/memoryPerLockWait), log),
		dirPages:     newDirPages(int(min(memory/16, maxDirPageBytes))),
	}
}

// memoryPerNode is about sixteen times what the mount keeps for an inode that the kernel has cached.
const memoryPerNode = 8 << 10

// limitNodes bounds the inodes that the kernel caches.
func (o *Options) limitNodes(fs *fileSystem, d *transport.Device, offered transport.Features) {
	if o.MemoryLimit > 0 && offered.CanPrune() {
		fs.caches.LimitNodes(o.MemoryLimit/memoryPerNode, d.Prune)
	}
}
