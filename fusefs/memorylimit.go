package fusefs

import (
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

// mayOverflow reports whether further copies of mapped pages may take so many bytes. The kernel cannot
// reclaim them, so they leave twice as much available.
func (o *Options) mayOverflow(size int64) bool {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return false
	}
	memory, _ := proc.Meminfo() // without it, nothing counts as available
	available := memory.MemAvailableBytes
	return available != nil && size <= int64(*available/2) && (o.MemoryLimit <= 0 || size <= o.MemoryLimit/8)
}

// memoryPerNode is about sixteen times what the mount keeps for an inode that the kernel has cached.
const memoryPerNode = 8 << 10

// limitNodes bounds the inodes that the kernel caches.
func (o *Options) limitNodes(fs *fileSystem, d *transport.Device, offered transport.Features) {
	if o.MemoryLimit > 0 && offered.CanPrune() {
		fs.caches.LimitNodes(o.MemoryLimit/memoryPerNode, d.Prune)
	}
}
