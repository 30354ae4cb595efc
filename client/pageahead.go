package client

import (
	"context"
	"slices"
	"sync"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Long listings. A directory that does not fit into one page is listed by a program that takes its time
// with each: meanwhile the next one is asked for. Its names are right if the lease on the directory has been
// there since, and this client has changed nothing; attributes are taken from the leases on their inodes.

const maxPagesAhead = 16 // kept, or on their way

// pageAhead is the page behind one that was answered.
type pageAhead struct {
	dir    proto.InodeID
	behind uint64 // cookie
	attrs  bool
	as     nameState // before it was asked for

	ready chan struct{} // closed when there is a page,
	page  DirPage       // or an error; written before
	err   error
}

// pagesAhead are the pages that nobody has asked for yet.
type pagesAhead struct {
	mu   sync.Mutex // a leaf
	list []*pageAhead
}

// add takes a page in, in the place of the oldest one if there are too many that are ready.
func (t *pagesAhead) add(p *pageAhead) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.list) == maxPagesAhead {
		old := slices.IndexFunc(t.list, (*pageAhead).isReady)
		if old < 0 {
			return false
		}
		t.list = slices.Delete(t.list, old, old+1)
	}
	t.list = append(t.list, p)
	return true
}

// take takes a page out; nil: it was not asked for.
func (t *pagesAhead) take(dir proto.InodeID, behind uint64, attrs bool) *pageAhead {
	t.mu.Lock()
	defer t.mu.Unlock()
	at := slices.IndexFunc(t.list, func(p *pageAhead) bool { return p.dir == dir && p.behind == behind && p.attrs == attrs })
	if at < 0 {
		return nil
	}
	p := t.list[at]
	t.list = slices.Delete(t.list, at, at+1)
	return p
}

func (p *pageAhead) isReady() bool {
	select {
	case <-p.ready:
		return true
	default:
		return false
	}
}

// readPageAhead is called when a page was answered that is not the last.
func (c *Client) readPageAhead(dir proto.InodeID, page *DirPage, want ListAttrs) {
	as, known := c.leases.namesAsOf(dir)
	if !known || page.End || len(page.Entries) == 0 {
		return
	}
	attrs := want != NoAttrs
	p := &pageAhead{dir: dir, behind: page.Entries[len(page.Entries)-1].Cookie, attrs: attrs, as: as, ready: make(chan struct{})}
	if !c.pages.add(p) {
		return
	}
	c.workers.Go(func() {
		defer close(p.ready)
		p.page, p.err = c.readPage(c.background, Cred{}, &pb.ReadDirRequest{Inode: uint64(dir), Cookie: p.behind, MaxEntries: min(2*uint32(len(page.Entries)), entriesOfPage(attrs)), Attrs: attrs, Recall: want == AllAttrs})
	})
}

// ReadRootAhead is for who has just connected: the first that is asked for is what is there.
func (c *Client) ReadRootAhead(ctx context.Context) {
	_, _ = c.readPage(ctx, Cred{}, &pb.ReadDirRequest{Inode: uint64(c.root), MaxEntries: firstWithAttrs, Attrs: true}) // if that fails, whoever asks hears why
}

// takePageAhead gives a page that was asked for ahead, if it is as good as a new one.
func (c *Client) takePageAhead(ctx context.Context, dir proto.InodeID, behind uint64, attrs bool) (DirPage, bool) {
	p := c.pages.take(dir, behind, attrs)
	if p == nil {
		return DirPage{}, false
	}
	select {
	case <-p.ready:
	case <-ctx.Done():
		return DirPage{}, false
	}
	if as, known := c.leases.namesAsOf(dir); p.err != nil || !known || as != p.as {
		return DirPage{}, false
	}
	fstypes.SetVersion(&p.page, p.as)
	return p.page, !attrs || c.AttrsHere(p.page.Entries) <= len(p.page.Entries)/someLack
}

// nameState names a state of a directory that was known under a lease: while it is the same, nobody
// has changed a name.
type nameState = fstypes.DirVersion

// namesAsOf tells the state that a directory is in; not known: it has no lease, or is being changed.
func (l *leases) namesAsOf(dir proto.InodeID) (as nameState, known bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if h := l.usable(dir); h != nil {
		return h.namesAsOf()
	}
	return nameState{}, false
}

// namesAsOf is that of a directory's lease; l.mu is held.
func (h *lease) namesAsOf() (as nameState, known bool) {
	if h.recall != nil || h.busy > 0 {
		return nameState{}, false
	}
	return nameState{Generation: h.granted, Since: h.since}, true
}
