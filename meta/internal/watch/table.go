package watch

import (
	"sync"
	"time"

	"github.com/distrifs/distrifs/meta/internal/consensus"
	"github.com/distrifs/distrifs/proto"
)

const (
	// SampleEvery is the interval at which Sample must be called.
	SampleEvery = time.Second
	// silentSamples exceeds the interval at which the master pings an idle connection. Its stream
	// stays open for much longer after the peer is cut off.
	silentSamples = 5
)

// Watcher is the peer of one stream.
type Watcher struct {
	Reads       func() uint64 // grows whenever its connection delivers something; must not block
	Chunkserver bool
	Who         uint64      // tells chunkservers apart
	Restored    proto.Epoch // of the last restore of this cluster that the chunkserver has taken part in
}

type stream struct {
	Watcher
	reads       uint64
	age, silent int // in samples
}

// Table holds the open streams. The zero value is empty.
type Table struct {
	mu       sync.Mutex
	streams  map[*stream]bool
	restored proto.Epoch // the highest that any stream has had
}

// Add notes a stream until remove is called.
func (t *Table) Add(w Watcher) (remove func()) {
	s := &stream{Watcher: w}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.streams == nil {
		t.streams = map[*stream]bool{}
	}
	t.streams[s], t.restored = true, max(t.restored, w.Restored)
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.streams, s)
	}
}

// Sample counts the peers that have been heard lately: all, and those that the last call saw too.
func (t *Table) Sample() (all, steady consensus.Audience) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for s := range t.streams {
		s.age, s.silent = s.age+1, s.silent+1
		if reads := s.Reads(); reads != s.reads {
			s.reads, s.silent = reads, 0
		}
		if s.silent < silentSamples {
			if s.countIn(&all); s.age > 1 {
				s.countIn(&steady)
			}
		}
	}
	return all, steady
}

func (s *stream) countIn(a *consensus.Audience) {
	if s.Chunkserver {
		a.Chunkservers++
	} else {
		a.Clients++
	}
}

// RestoredAfter counts the chunkservers that have taken part in a restore later than epoch.
func (t *Table) RestoredAfter(epoch proto.Epoch) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.restored <= epoch {
		return 0
	}
	witnesses := map[uint64]bool{}
	for s := range t.streams {
		if s.Restored > epoch {
			witnesses[s.Who] = true
		}
	}
	return len(witnesses)
}
