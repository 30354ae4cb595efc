package client

import (
	"context"
	"slices"

	"github.com/distrifs/distrifs/client/internal/metacache"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	maxAheadDirs    = 64      // in one request; the master's limit
	maxAheadSize    = 1000    // entries; a longer directory nearly fills a reply by itself
	maxAheadEntries = 1 << 16 // listed and not yet asked for, give or take one reply
)

// treeLister lists the directories of one depth-first walk, many in each request. It does for a
// client without leases what package dirprefetch does through the cache. A listing may be as old as
// the walk, so the public API does not offer this. It is not safe for concurrent use.
type treeLister struct {
	c *Client

	// due has the directories that the walk will reach and whose parents the user may search.
	due     map[proto.InodeID]*dueDir
	next    []proto.InodeID // of due, the nearest last; may have some that were listed since
	entries int             // in the pages of due, counting each directory as one more
	window  int             // further directories to ask for; shrinks if the master sends few
}

type dueDir struct {
	attr *Attr
	page *DirPage // all its entries, if it was listed ahead
}

func (c *Client) newTreeLister() func(context.Context, string, *Attr) ([]DirEntry, error) {
	return (&treeLister{c: c, due: map[proto.InodeID]*dueDir{}, window: 1}).list
}

// list is Client.List for the directory with that path and those attributes.
func (l *treeLister) list(ctx context.Context, name string, dir *Attr) (entries []DirEntry, err error) {
	due := l.due[dir.Inode]
	delete(l.due, dir.Inode)
	if due != nil {
		entries, err = l.listDue(ctx, due)
		err = pathError("list", name, err)
	}
	if due == nil || proto.KindOf(err) == proto.Stale { // the master checks each step of the path
		entries, err = l.c.List(ctx, name)
	}
	l.expect(dir, entries)
	return entries, err
}

// expect makes the subdirectories of dir the next to be listed. It leaves out other volumes, which
// du does not enter, and whatever the user may not be able to reach.
func (l *treeLister) expect(dir *Attr, entries []DirEntry) {
	cred := l.c.effective(l.c.cred)
	if !metacache.Permits(cred, dir, posix.Exec) {
		return
	}
	for _, e := range slices.Backward(entries) {
		if e.Attr == nil || !e.Attr.IsDir() || e.Attr.Volume != dir.Volume || needsLiveRights(cred, e.Inode) {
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
func (l *treeLister) listDue(ctx context.Context, dir *dueDir) ([]DirEntry, error) {
	if dir.page != nil {
		l.entries -= len(dir.page.Entries) + 1
		return l.c.listFrom(ctx, dir.attr.Inode, *dir.page)
	}
	req := &pb.ReadDirRequest{Inode: uint64(dir.attr.Inode), Attrs: true, Recall: true, Wait: true}
	var ahead []*dueDir
	for len(l.next) > 0 && len(ahead) < l.window && l.entries < maxAheadEntries {
		next := l.due[l.next[len(l.next)-1]]
		if l.next = l.next[:len(l.next)-1]; next != nil && next.page == nil {
			ahead, req.Also = append(ahead, next), append(req.Also, uint64(next.attr.Inode))
		}
	}
	listed := 0
	first, err := l.c.view.ReadPages(ctx, l.c.effective(l.c.cred), req, func(ino proto.InodeID, page DirPage) {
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
	return l.c.listFrom(ctx, dir.attr.Inode, first)
}
