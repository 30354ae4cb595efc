package sim

import (
	"runtime"
	"runtime/debug"
	"syscall"
)

const (
	// stackBallast raises the average stack size, with which the runtime starts goroutines. Most of
	// ours are idle and shallow, so the short-lived ones would each have to grow their stacks.
	stackBallast = 4 << 20
	// heapBallast keeps the heap from shrinking between seeds. It is never touched.
	heapBallast = 100 << 20
	hugeHeap    = 1 << 30 // address space that gets huge pages
)

// tuneRuntime sets the runtime up for many seeds in a row, until restore is called.
func tuneRuntime() (restore func()) {
	procs := runtime.GOMAXPROCS(1) // so that a seed is likely to replay
	percent := debug.SetGCPercent(200)
	ballast := make([]byte, heapBallast)
	_ = syscall.Madvise(make([]byte, hugeHeap), syscall.MADV_HUGEPAGE) // only a hint
	runtime.GC()                                                       // frees that range for the heap
	restored := make(chan struct{})
	go descend(stackBallast, restored)
	return func() {
		close(restored)
		runtime.KeepAlive(ballast)
		debug.SetGCPercent(percent)
		runtime.GOMAXPROCS(procs)
	}
}

// descend occupies size bytes of stack until done is closed.
func descend(size int, done <-chan struct{}) byte {
	var frame [32 << 10]byte
	if size > 0 {
		frame[size%len(frame)] = descend(size-len(frame), done)
	}
	<-done
	return frame[size%(len(frame)-1)] // keeps the frame from being optimized away
}
