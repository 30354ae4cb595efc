package disk

import (
	"io"
	"sync/atomic"
	"time"
)

// A cold database or disk image is read here and there, and each read waits for the disk; to read all of the file would
// take no longer than some hundreds of them. How many will follow nobody knows. So all is read when they have
// waited for as long as that takes: whatever follows, the disk works for about twice as long as it had to at most (the
// problem is known as ski rental).
const (
	smallRead  = 32 << 10              // bytes at most; larger ones come in order as a rule, and the kernel reads ahead by itself
	inMemory   = 40 * time.Microsecond // a read takes no longer if it does not wait for the disk
	sequential = 640 << 20             // bytes a second that a disk is taken to read in order
	maxAhead   = 2                     // files that are read ahead at once
)

var aheads = make(chan struct{}, maxAhead)

// Reader is the part of a File that reading needs.
type Reader interface {
	io.ReaderAt
	io.Closer
	ReadAhead(n int64)
}

// Waits is how long small reads of one file have waited for the disk. The zero value is ready.
type Waits struct{ sum atomic.Int64 } // nanoseconds

// Took notes that a read of n bytes has taken so long, and may have the file's first size bytes read ahead. It does not wait.
func (w *Waits) Took(d time.Duration, n int, f Reader, size int64) {
	if d <= inMemory || n > smallRead || int64(n) >= size {
		return
	}
	all := size * int64(time.Second) / sequential
	sum := w.sum.Add(int64(d))
	if sum < all {
		return
	}
	select {
	case aheads <- struct{}{}:
	default:
		return // one of the next reads will
	}
	if !w.sum.CompareAndSwap(sum, 0) { // another one does
		<-aheads
		return
	}
	go func() { // ends when the kernel has begun the last read
		defer func() { <-aheads }()
		f.ReadAhead(size)
	}()
}
