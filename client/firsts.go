package client

import (
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/listing"
	"github.com/distrifs/distrifs/proto/pb"
)

// Answers that name a file say where its first chunk is: who then opens a small file under
// the lease that came with them, and reads it, asks the master nothing more.

// Until the file is opened that is kept with the lease: most files that are listed never are.

// firstChunk is where the first chunk of a file is.
type firstChunk struct {
	location        // chunk 0: not known
	asked    uint64 // as of then (locations.asking)
	change   uint64 // as of this state of the file
}

// learnedFiles takes in the attributes of files that came with grants, which have been admitted, and
// merges the unwritten data of this client in. began is when the call began.
func (c *Client) learnedFiles(began uint64, g *pb.Grants, attrs []Attr, firsts []firstChunk) {
	c.leases.noteFiles(began, g, attrs, firsts)
	all := func(yield func(*Attr) bool) {
		for i := range attrs {
			if !yield(&attrs[i]) {
				return
			}
		}
	}
	for _, attr := range c.openAmong(all) {
		*attr = c.merged(*attr, false)
	}
	c.atimes.OverlayAll(all)
}

// noteFiles is noteAttr for many.
func (l *leases) noteFiles(began uint64, g *pb.Grants, attrs []Attr, firsts []firstChunk) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range attrs {
		h := l.cameWith(began, g, attrs[i].Inode)
		if h == nil {
			continue
		}
		h.keepAttr(&attrs[i])
		if leaseIn(&attrs[i]) == h && firsts[i].chunk != 0 && len(firsts[i].chain) > 0 {
			first := firsts[i] // the others may go before it
			h.first = &first
		}
	}
}

// place is where the first chunk is, if that came with the lease; leases.mu is held.
func (h *lease) place() location {
	if h.first == nil || h.first.change != h.attr.Change {
		return location{}
	}
	return h.first.location
}

// takeFirst gives what came with the lease on a file, which is opened now.
func (l *leases) takeFirst(ino proto.InodeID) (first firstChunk) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if h := l.held[ino]; h != nil && h.place().chunk != 0 {
		first, h.first = *h.first, nil
	}
	return first
}

// sawFile notes the state in which a file is opened, asked for as of asked, and tells whether it is the one seen last.
func (c *Client) sawFile(attr *Attr, asked uint64) (same bool) {
	if first := c.leases.takeFirst(attr.Inode); first.chunk != 0 {
		c.locations.found(attr.Inode, &first)
	}
	return c.locations.saw(attr.Inode, attr.Change, asked)
}

// found notes where the first chunk of a file is, as of a state of it, unless a later one
// was seen.
func (l *locations) found(ino proto.InodeID, first *firstChunk) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f := l.file(ino)
	if l.see(f, first.change, first.asked); f.change == first.change && first.asked > f.since {
		l.keep(f, 0, first.location)
	}
}

// firstsOf is where the first chunks of a page's files are. Most files are in one of a few chains: their hops
// are shared.
type firstsOf [][]pipeline.Hop

func newFirstsOf(chains []*pb.Chain) firstsOf {
	list := make(firstsOf, len(chains))
	for i, chain := range chains {
		for _, r := range chain.Replicas {
			list[i] = append(list[i], pipeline.Hop{Node: proto.NodeID(r.Node), Address: r.Address})
		}
	}
	return list
}

// location is that of no chunk if there is none, or it makes no sense.
func (f firstsOf) location(first listing.First) location {
	if first.Chunk == 0 || int64(first.Chain) >= int64(len(f)) {
		return location{}
	}
	return location{
		chunk: proto.ChunkID(first.Chunk), version: proto.Version(first.Version), committed: true, shared: first.Shared, chain: f[first.Chain],
	}
}
