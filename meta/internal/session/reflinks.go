package session

import (
	"sync"

	"github.com/distrifs/distrifs/proto"
)

// Reflinks orders opens against reflinks of the same source file. A reflink calls Begin and then
// checks the opens; an open is counted and then calls Wait. So either the reflink sees the open
// and is refused, or the open's reply already marks the chunks as shared. The zero value is ready.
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

// Wait blocks until the running reflinks from a file have ended, and reports whether there were
// any.
func (r *Reflinks) Wait(source proto.InodeID) (waited bool) {
	r.mu.Lock()
	link := r.running[source]
	r.mu.Unlock()
	if link != nil {
		<-link.done
	}
	return link != nil
}
