package repair

import (
	"context"
	"sync"
	"time"

	"github.com/distrifs/distrifs/internal/background"
)

const (
	maxGathered  = 64              // readers of these chunks then wait for one write of each
	maxGathering = 2 * time.Second // so that a slow chunkserver holds up no others for long
)

// gathering lets jobs on small chunks go on together after their preparation, so that they share
// flushes. A slow disk prepares them one by one. The chunkservers cannot wait as long for a batch,
// because by then readers wait too. Its mutex is a leaf.
type gathering struct {
	mu               sync.Mutex
	preparing, ready int
	proceed          chan struct{} // nil while none is ready
}

// after runs prepare, and then waits for other jobs that are preparing.
func (g *gathering) after(ctx context.Context, prepare func()) {
	g.mu.Lock()
	g.preparing++
	g.mu.Unlock()
	prepare()
	select {
	case <-g.arrive():
	case <-time.After(maxGathering):
		g.mu.Lock()
		defer g.mu.Unlock()
		g.release()
	case <-background.Promoted(ctx):
	case <-ctx.Done():
	}
}

func (g *gathering) arrive() <-chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.proceed == nil {
		g.proceed = make(chan struct{})
	}
	proceed := g.proceed
	g.preparing, g.ready = g.preparing-1, g.ready+1
	if g.preparing == 0 || g.ready == maxGathered {
		g.release()
	}
	return proceed
}

// release needs mu.
func (g *gathering) release() {
	if g.proceed != nil {
		close(g.proceed)
	}
	g.proceed, g.ready = nil, 0
}
