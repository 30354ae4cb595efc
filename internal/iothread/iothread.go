package iothread

// Name is what /proc calls the threads.
const Name = "distrifs-disk"

var (
	newThread func(first func()) // nil until Enable
	idle      = make(chan func())
)

// Go runs f on a thread with its own descriptors, or without Enable in an ordinary goroutine.
func Go(f func()) {
	if newThread == nil {
		go f()
		return
	}
	select {
	case idle <- f:
	default:
		go newThread(f)
	}
}
