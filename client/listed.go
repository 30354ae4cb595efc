package client

import (
	"iter"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/internal/boottime"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Listings that are kept. The names of a directory that was listed from its start to its end are kept in their order, too,
// with their cookies: as long as the lease is there, and this client has changed nothing, the
// directory is listed again without a question.

// listed is the listing of a directory. With names that are forgotten it goes.
type listed struct {
	entries []DirEntry // without attributes
	parent  proto.InodeID
	since   uint64 // lease.since when it was right
	attrs   bool   // attributes came with it
	ahead   bool   // it came with another, and nobody has asked for it
}

// newListed is the listing that begins with a page; l.mu is held.
func newListed(h *lease, page *pb.ReadDirReply) *listed {
	return &listed{parent: proto.InodeID(page.Parent), since: h.since, ahead: page.Inode != 0}
}

// add puts the entries of the next page in.
func (k *listed) add(entries []DirEntry) {
	k.entries = slices.Grow(k.entries, len(entries))
	for _, e := range entries {
		k.attrs = k.attrs || e.Attr != nil
		e.Attr = nil
		k.entries = append(k.entries, e)
	}
}

// keepListing keeps what was listed, from the start to the end; l.mu is held.
func (l *leases) keepListing(h *lease, all *listed) {
	l.dropListed(h)
	if all.ahead {
		l.walk.given++
	}
	for _, e := range all.entries {
		if e.Type == unix.S_IFDIR {
			l.above[e.Inode] = h.ino
		}
	}
	h.names.listed = all
}

// dropListed forgets a listing; l.mu is held.
func (l *leases) dropListed(h *lease) {
	if h.names == nil || h.names.listed == nil {
		return
	}
	for _, e := range h.names.listed.entries {
		if l.above[e.Inode] == h.ino {
			delete(l.above, e.Inode)
		}
	}
	h.names.listed = nil
}

// listedOf gives the listing of a directory that is kept; l.mu is held.
func (l *leases) listedOf(dir proto.InodeID) *listed {
	kept := l.listedOnce(dir)
	if h := l.held[dir]; kept == nil || h.busy > 0 || h.since != kept.since {
		return nil
	}
	return kept
}

// listedOnce is listedOf where names may have been made or taken away since: it shows the way of a
// walk all the same. l.mu is held.
func (l *leases) listedOnce(dir proto.InodeID) *listed {
	if h := l.usable(dir); h != nil && h.names != nil {
		return h.names.listed
	}
	return nil
}

// listedHere lists a directory, if that can be answered here.
func (c *Client) listedHere(cred Cred, dir proto.InodeID, attrs bool) (DirPage, bool) {
	page, ok := c.leases.listing(cred, dir, attrs)
	if !ok || !attrs {
		return page, ok
	}
	return page, c.AttrsHere(page.Entries) <= len(page.Entries)/someLack
}

// someLack: if one entry in so many is without attributes, a listing does all the same.
const someLack = 4

// AttrsHere puts attributes into a listing, or as they are now in the place of old ones, where they are known without a
// call; others are nil, and counted.
func (c *Client) AttrsHere(entries []DirEntry) (lacking int) {
	lacking = c.leases.attrsOf(entries)
	for _, attr := range c.openAmong(attrsIn(entries)) {
		if now, ok := c.cachedAttr(attr.Inode); ok {
			*attr = now
		}
	}
	c.atimes.OverlayAll(attrsIn(entries))
	return lacking
}

// attrsIn goes through the attributes that are in a listing.
func attrsIn(entries []DirEntry) iter.Seq[*Attr] {
	return func(yield func(*Attr) bool) {
		for i := range entries {
			if attr := entries[i].Attr; attr != nil && !yield(attr) {
				return
			}
		}
	}
}

// attrsOf is attr for all of a listing; it counts those that are not known.
func (l *leases) attrsOf(entries []DirEntry) (lacking int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	var room []Attr
	now := boottime.Now()
	for i := range entries {
		e := &entries[i]
		h := l.leaseOf(e)
		if h == nil || !h.hasAttr || !l.validAt(h, now) {
			e.Attr = nil
			lacking++
			continue
		}
		l.used.MoveToFront(h.elem)
		if e.Attr == nil {
			if len(room) == 0 {
				room = make([]Attr, len(entries)-i)
			}
			e.Attr, room = &room[0], room[1:]
		}
		*e.Attr = h.attr
	}
	return lacking
}

// leaseOf finds the lease on the inode of an entry; l.mu is held.
func (l *leases) leaseOf(e *DirEntry) *lease {
	if e.Attr != nil && leaseIn(e.Attr) != nil && !leaseIn(e.Attr).gone {
		return leaseIn(e.Attr)
	}
	return l.held[e.Inode]
}

// listing gives the names of a directory in their order.
func (l *leases) listing(cred Cred, dir proto.InodeID, attrs bool) (page DirPage, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	kept := l.listedOf(dir)
	if kept == nil || attrs && !kept.attrs && len(kept.entries) > 0 {
		return DirPage{}, false
	}
	if h := l.held[dir]; cred.UID != 0 && !(h.hasAttr && mayRead(cred, &h.attr, 0)) {
		return DirPage{}, false
	}
	l.walked(kept)
	as, _ := l.held[dir].namesAsOf()
	page = DirPage{Entries: append([]DirEntry(nil), kept.entries...), End: true, Parent: kept.parent}
	fstypes.SetVersion(&page, as)
	return page, true
}
