package session

import (
	"sync"

	"github.com/distrifs/distrifs/proto"
)

// Reflinks orders opens against reflinks of the same source file. A reflink calls Begin and then
// checks the opens; an open is counted and then waits for Running. So either the reflink sees the
// open and is refused, or the open's reply marks the chunks as shared. The zero value is ready.
type Reflinks struct {
	mu      sync.Mutex
	running map[proto.InodeID]*reflink
}

type reflink struct {
	count int
	done  chan struct{}
}

// Begin announces a reflink from a file.
func (r *Reflinks) Begin(source proto.InodeID) (end func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	link := r.running[source]
	if link == nil {
		if r.running == nil {
			r.running = map[proto.InodeID]*reflink{}
		}
		link = &reflink{done: make(chan struct{})}
		r.running[source] = link
	}
	link.count++
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		if link.count--; link.count == 0 {
			delete(r.running, source)
			close(link.done)
		}
	}
}

// Running returns a channel that is closed when the running reflinks from a file have ended, or nil
// if there are none.
func (r *Reflinks) Running(source proto.InodeID) <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	if link := r.running[source]; link != nil {
		return link.done
	}
	return nil
}
