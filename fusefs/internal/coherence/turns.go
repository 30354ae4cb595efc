package coherence

import (
	"maps"
	"slices"
	"time"

	"github.com/distrifs/distrifs/fusefs/internal/procfs"
)

// A buffered write changes pages before the mount hears of it. If another client has resized the file, it
// and a read(2) can each keep the other from a right result, and one must fail (tails.go, shortread.go). So
// in a file with a partial last page that other clients use, they take turns:
//
//   - Without S_NOSEC, a write first asks for the file's capabilities. That request waits for the readers.
//   - A read's GETATTR then waits for a helper's SETATTR, which takes the inode's lock and clears S_NOSEC.
//
// Turns only prevent errors. A reader that cannot get one goes ahead, and the other rules keep it right.

const (
	maxTouches   = 4 // for one read
	turnPatience = 5 * time.Second
)

// turns is guarded by nodeTable.mu.
type turns struct {
	recalled bool // since the file was opened
	taken    bool
	futile   bool              // the helper cannot touch the file
	writing  bool              // the readers have left
	writers  int               // wait for their turn
	readers  map[*Request]bool // likewise; true once it has come
}

// keepsReadersOut reports whether it is the writers' turn, or will be next.
func (n *nodeState) keepsReadersOut() bool {
	p := n.pages
	return p.turns.taken && p.buffering > 0 && (n.noSec || p.turns.writers > 0)
}

// sizeIsSteady reports whether no change of the size holds back new readers.
func (p *pageState) sizeIsSteady() bool {
	return p.readers == 0 || p.extending == 0 && (p.growth == nil || !p.growth.quiet)
}

// decideTurns finds out whether a file's readers and writers take turns. They begin with a partial page, and
// end when the file is private. Beginning costs a search of /proc, so a lone handle first needs a recall.
func (f cachedFile) decideTurns(size uint64) (taken bool) {
	var p *pageState
	f.nodes.with(f.node, func(n *nodeState) {
		if !n.isOpen() {
			return
		}
		contended := n.pages.buffering > 0 && (n.pages.turns.recalled || n.pages.handles > 1)
		if n.pages.turns.taken || contended && (n.mayEndInPage() || size != pageStart(size)) {
			p = n.pages
		}
	})
	if p == nil {
		return false
	}
	shared := f.leases.CacheTTL() == 0 && !f.leases.Private(f.Inode(f.node))
	f.nodes.with(f.node, func(*nodeState) {
		taken = shared && !p.turns.futile
		p.turns.taken, p.turns.writing = taken, p.turns.writing && taken
	})
	return taken
}

// admitReader precedes the reply that lets a read(2) begin, and holds it back until its turn and while the size
// changes. It gives up its lease for that, because both may wait for a recall.
func (f cachedFile) admitReader(ctx *Request, size uint64) {
	queues := f.decideTurns(size) && f.threads.Reads(ctx.Thread) == procfs.Yes // lseek has the lock
	f.nodes.with(f.node, func(n *nodeState) {
		n.pages.endLastWrite(ctx.Thread)
		// A truncation may have followed a write that took no turn.
		n.pages.exposure.excludes = n.pages.exposure.excludes || n.pages.mayRiseBeyond(size)
	})
	var touched <-chan struct{}
	var waits, padded, rising, held bool
	hold := func(p *pageState, is bool) {
		if is && !held {
			if p.exposure.held++; p.exposure.held == 1 {
				p.exposure.heldAt = f.now()
			}
		} else if held && !is {
			p.exposure.held--
		}
		held = is
	}
	touches, began, writer := 0, f.now(), uint32(0)
	admit := func() (admitted bool) {
		admitted, waits = true, false
		f.nodes.with(f.node, func(n *nodeState) {
			p := n.pages
			if p.turns.readers[ctx] {
				touches = 0
			} else if queues && n.keepsReadersOut() {
				p.turns.futile = p.turns.futile || touches == maxTouches
				waits, writer = !p.turns.futile && f.now().Sub(began) < turnPatience, p.writer
			}
			if waits {
				p.turns.enqueue(ctx)
			}
			padded, rising = p.isExposed(), p.isWritersTurn() && f.now().Sub(began) < writerPatience
			admitted = !waits && !padded && !rising && p.sizeIsSteady()
			if hold(p, !admitted && !waits); admitted && p.readers > 0 && ctx.Thread != 0 {
				p.addUser(ctx, false)
				p.turns.writing = p.turns.writing && !queues
			}
			if admitted {
				delete(p.turns.readers, ctx)
			}
		})
		return admitted
	}
	await := func() bool {
		if admit() {
			return true
		}
		if f.kernel.WillBlock(ctx.Number); ctx.finish != nil {
			ctx.finish()
		}
		if ctx.finish, ctx.leased = nil, false; waits && touched == nil { // the reader's descriptor may be on a read-only mount
			touched = f.sizes.Touch([]uint32{ctx.Thread, writer}[touches%2], f.Inode(f.node))
		}
		if rising {
			f.awaitLastWrite(ctx, f.node)
		}
		if touched != nil && waitFor(ctx, touched, pollBackoff.Max) {
			touched, touches = nil, touches+1
		}
		return admit()
	}
	admitted := f.poll(ctx, await)
	for !admitted && padded && ctx.Err() == nil { // a drop may wait for the servers
		admitted = f.poll(ctx, await)
	}
	if !admitted {
		f.nodes.with(f.node, func(n *nodeState) {
			hold(n.pages, false)
			delete(n.pages.turns.readers, ctx)
		})
	}
	if padded {
		ctx.SizeError = errTruncated
	}
}

func (t *turns) enqueue(reader *Request) {
	if t.readers == nil {
		t.readers = map[*Request]bool{}
	}
	t.readers[reader] = false
}

// entitle gives the waiting readers their turn, or takes it away.
func (t *turns) entitle(entitled bool) {
	for reader := range t.readers {
		t.readers[reader] = entitled
	}
}

// awaitWritersTurn waits for the readers whose turn it is. The caller sets noSec, and then calls end.
func (f cachedFile) awaitWritersTurn(ctx *Request) (end func()) {
	var p *pageState
	if f.decideTurns(0) {
		f.nodes.with(f.node, func(n *nodeState) {
			if !n.pages.turns.writing && n.pages.buffering > 0 {
				p = n.pages
				p.turns.writers++
				p.addUser(ctx, false).slow.Store(true) // an append has its offset, so a growth must wait for it
			}
		})
	}
	if p == nil {
		return func() {}
	}
	f.kernel.WillBlock(ctx.Number)
	f.poll(ctx, func() bool {
		f.nodes.mu.Lock()
		defer f.nodes.mu.Unlock()
		if !p.sizeIsSteady() { // that change may be waiting for this write
			p.turns.entitle(false)
		}
		return !slices.Contains(slices.Collect(maps.Values(p.turns.readers)), true)
	})
	f.searchUsers(false)
	_ = f.awaitUsers(ctx, true, waitOnPage) // then one of them may fail
	return func() {
		f.nodes.with(f.node, func(n *nodeState) { p.turns.writers, p.turns.writing = p.turns.writers-1, n.noSec })
	}
}
