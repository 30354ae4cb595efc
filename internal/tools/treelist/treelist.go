package treelist

import (
	"context"
	"slices"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/client/hooks"
	"github.com/distrifs/distrifs/internal/errpaths"
	"github.com/distrifs/distrifs/proto"
)

const (
	maxAheadDirs    = 64      // in one request; the master's limit
	maxAheadSize    = 1000    // entries; a longer directory nearly fills a reply by itself
	maxAheadEntries = 1 << 16 // listed and not yet asked for, give or take one reply
)

// Lister serves one walk, in one goroutine.
type Lister struct {
	c        *client.Client
	listings hooks.Listings

	// due has the directories that the walk will reach and whose parents the user may search.
	due     map[proto.InodeID]*dueDir
	next    []proto.InodeID // of due, the nearest last; may have some that were listed since
	entries int             // in the pages of due, counting each directory as one more
	window  int             // further directories to ask for; shrinks if the master sends few
}

type dueDir struct {
	attr *client.Attr
	page *client.DirPage // all its entries, if it was listed ahead
}

// New returns the Lister for a new walk.
func New(c *client.Client) *Lister {
	return &Lister{c: c, listings: hooks.List(c), due: map[proto.InodeID]*dueDir{}, window: 1}
}

// List is [client.Client.List] for the directory with that path and those attributes.
func (l *Lister) List(ctx context.Context, name string, dir *client.Attr) (entries []client.DirEntry, err error) {
	due := l.due[dir.Inode]
	delete(l.due, dir.Inode)
	if due != nil {
		entries, err = l.listDue(ctx, due)
		err = errpaths.Name(name, err)
	}
	if kind := proto.KindOf(err); due == nil || kind == proto.Stale || kind == proto.Access { // for the error of the path
		entries, err = l.c.List(ctx, name)
	}
	l.expect(dir, entries)
	return entries, err
}

// expect makes the subdirectories of dir the next to be listed. It leaves out other volumes, which
// du does not enter, and whatever the user may not be able to reach.
func (l *Lister) expect(dir *client.Attr, entries []client.DirEntry) {
	if !l.listings.MaySearch(dir) {
		return
	}
	for _, e := range slices.Backward(entries) {
		if e.Attr == nil || !e.Attr.IsDir() || e.Attr.Volume != dir.Volume {
			continue
		}
		if l.due[e.Inode] == nil {
			if l.due[e.Inode] = (&dueDir{attr: e.Attr}); e.Attr.Size <= maxAheadSize {
				l.next = append(l.next, e.Inode)
			}
		}
	}
}

// listDue returns the entries of a directory. If it has to ask the master, the next directories are
// listed in the same request.
func (l *Lister) listDue(ctx context.Context, dir *dueDir) ([]client.DirEntry, error) {
	if dir.page != nil {
		l.entries -= len(dir.page.Entries) + 1
		return l.listings.Complete(ctx, dir.attr.Inode, *dir.page)
	}
	var inodes []uint64
	var ahead []*dueDir
	for len(l.next) > 0 && len(ahead) < l.window && l.entries < maxAheadEntries {
		next := l.due[l.next[len(l.next)-1]]
		if l.next = l.next[:len(l.next)-1]; next != nil && next.page == nil {
			ahead, inodes = append(ahead, next), append(inodes, uint64(next.attr.Inode))
		}
	}
	listed := 0
	first, err := l.listings.Begin(ctx, dir.attr.Inode, inodes, func(ino proto.InodeID, page client.DirPage) {
		if next := l.due[ino]; next != nil && next.page == nil {
			next.page, listed = &page, listed+1
			l.entries += len(page.Entries) + 1
		}
	})
	for i, next := range slices.Backward(ahead) {
		if next.page != nil {
			l.expect(next.attr, next.page.Entries)
		} else if i > 0 { // the reply was full; the first had room, and would be refused again
			l.next = append(l.next, next.attr.Inode)
		}
	}
	if len(ahead) > 0 {
		l.window = min(2*listed+1, maxAheadDirs)
	}
	if err != nil {
		return nil, err
	}
	return l.listings.Complete(ctx, dir.attr.Inode, first)
}
