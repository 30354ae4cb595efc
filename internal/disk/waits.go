package disk

import (
	"io"
	"sync/atomic"
	"time"
)

// Many small reads of a cold file, such as a database, take longer than one read of all of it. So
// the file is read ahead once they have cost about as much (the ski rental problem). The cost is
// counted in reads, because their times include queueing. A slow disk needs many more of them: a
// wrong guess holds up its other readers, and its data is less likely to fit in memory.
const (
	smallRead = 32 << 10              // larger reads are mostly sequential, and the kernel reads ahead
	inMemory  = 40 * time.Microsecond // a read that takes longer has waited for the disk
	slowDisk  = 2 * time.Millisecond  // the mean wait from which a disk counts as slow
	fastWorth = 64 << 10              // bytes of read-ahead that a read from a fast disk pays for
	slowWorth = 8 << 10               // and one from a slow disk
	maxAhead  = 2                     // files that are read ahead at once
	minReads  = 32                    // a burst of fewer reads can hide that a disk is throttled
)

var aheads = make(chan struct{}, maxAhead)

// Reader is the part of a File that reading needs.
type Reader interface {
	io.ReaderAt
	io.Closer
	ReadAhead(n int64)
}

// Waits counts the small reads of one file that have waited for the disk. The zero value is ready.
type Waits struct {
	reads atomic.Int64
	sum   atomic.Int64 // nanoseconds
}

// Took notes that a read of n bytes took d, and may start to read the file's first size bytes
// ahead. It does not wait.
func (w *Waits) Took(d time.Duration, n int, f Reader, size int64) {
	if d <= inMemory || n > smallRead || int64(n) >= size {
		return
	}
	sum, reads := w.sum.Add(int64(d)), w.reads.Add(1)
	worth := int64(fastWorth)
	if reads < minReads || sum >= reads*int64(slowDisk) {
		worth = slowWorth
	}
	if reads*worth < size {
		return
	}
	select {
	case aheads <- struct{}{}:
	default:
		return // one of the next reads will
	}
	if !w.reads.CompareAndSwap(reads, 0) { // another one does
		<-aheads
		return
	}
	w.sum.Store(0)
	go func() { // ends when the kernel has begun the last read
		defer func() { <-aheads }()
		f.ReadAhead(size)
	}()
}
