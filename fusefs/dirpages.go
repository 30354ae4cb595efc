package fusefs

import (
	"math"
	"sync"
	"unsafe"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/distrifs/distrifs/client"
)

// dirPages holds the pages of open directories between their requests, up to a number of bytes. Any
// page can be fetched again from its handle's offset, so the least recently used ones are dropped.
type dirPages struct {
	limit int

	mu    sync.Mutex
	pages *simplelru.LRU[*dirHandle, sizedPage]
	bytes int
}

type sizedPage struct {
	client.DirPage
	bytes int
}

func newDirPages(limit int) *dirPages {
	p := &dirPages{limit: limit}
	// The bound is in bytes, not entries. NewLRU fails only for an invalid size.
	p.pages, _ = simplelru.NewLRU(math.MaxInt, func(_ *dirHandle, page sizedPage) { p.bytes -= page.bytes })
	return p
}

// sized counts attributes for all entries, because they may be added later.
func sized(page client.DirPage) sizedPage {
	bytes := int(unsafe.Sizeof(page)) + cap(page.Entries)*int(unsafe.Sizeof(client.DirEntry{})+unsafe.Sizeof(client.Attr{}))
	for i := range page.Entries {
		bytes += len(page.Entries[i].Name)
	}
	return sizedPage{page, bytes}
}

// take removes a handle's page.
func (p *dirPages) take(h *dirHandle) (page sizedPage, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if page, ok = p.pages.Peek(h); ok {
		p.pages.Remove(h)
	}
	return page, ok
}

// put follows take. It keeps at least this page.
func (p *dirPages) put(h *dirHandle, page sizedPage) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for p.bytes+page.bytes > p.limit && p.pages.Len() > 0 {
		p.pages.RemoveOldest()
	}
	p.pages.Add(h, page)
	p.bytes += page.bytes
}
