package client

import (
	"context"
	"time"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Reading along. Programs ask for names of a directory one by one: a stat of each file, a
// build, rm. Each time that the master has to be asked for one more, some others are read along,
// with attributes, leases and first chunks; twice as many each time. So all names of a
// directory are known after a few questions, and who needs few of them has not paid for
// many. In a directory that is exclusive the files come exclusive, too: they can be renamed and
// removed here then.

const (
	alongPatience = 6                      // where others are at work, it is tried again after 2, 4, ... 64 questions
	alongFrom     = 2                      // questions about names of a directory before others are read
	alongFirst    = 1 << 6                 // entries that are read the first time
	alongMost     = 1 << 10                // and at most, at a time
	maxAlong      = 1 << 14                // entries of one directory: a quarter of all leases
	maxExclusive  = 3 * maxAlong           // and of an exclusive one, where each that is missing costs a sync of the master's log
	alongPause    = alongMost / alongFirst // of so many entries that were read in vain, one question is not a sign
)

// along is how far a directory has been read so. Guarded by leases.mu.
type along struct {
	questions int    // to the master, since it was begun
	next      uint64 // cookie that the next entries are behind
	size      int    // of them, the next time
	read      int    // so far, without those that were removed here since
	alone     bool   // with exclusive leases
	busy      bool   // some are being read
	vain      int    // tries of the next ones, most of which others were at work on
	over      bool   // that is of no use here
	taken     bool   // it was asked for with its names once
}

// removed notes that a name was removed here.
func (a *along) removed() { a.read = max(a.read-1, 0) }

// enough tells whether the directory has its share of the leases.
func (a *along) enough() bool { return a.read >= maxExclusive || !a.alone && a.read >= maxAlong }

// worthWaiting tells whether entries that others have begun to give back are read once more: those that
// still lack would cost more questions than the pause before that.
func (a *along) worthWaiting(lacking int) bool {
	return 0 < a.vain && a.vain < alongPatience && lacking > 2<<a.vain
}

// readAlong is called when the master was asked about a name of a directory; to change it if alone.
func (c *Client) readAlong(ctx context.Context, dir proto.InodeID, alone bool) {
	if req := c.leases.beginAlong(dir, alone); req != nil {
		_ = c.readOn(ctx, dir, req) // if that fails, names are asked for one by one
	}
}

func (c *Client) readOn(ctx context.Context, dir proto.InodeID, req *pb.ReadDirRequest) error {
	page, err := c.readPage(ctx, Cred{}, req)
	c.leases.endAlong(dir, &page, err)
	return err
}

// readInstead is called before the master is asked about a name of a directory. Who goes through a tree is going to ask for
// others, too: so they are read instead. It tells whether any were.
func (c *Client) readInstead(ctx context.Context, dir proto.InodeID) bool {
	req := c.leases.walkInto(dir)
	return req != nil && c.readOn(ctx, dir, req) == nil
}

// takeOver is called before a name of a directory is taken away: where this client has just come to
// have others exclusive, as one that removes a whole tree, it asks for this one, and what is in it, at once.
func (c *Client) takeOver(ctx context.Context, dir proto.InodeID) bool {
	if !c.leases.takesOver(dir) {
		return false
	}
	return c.readOn(ctx, dir, &pb.ReadDirRequest{Inode: uint64(dir), MaxEntries: alongMost / 4, Attrs: true, Alone: true, Recall: true}) == nil
}

const (
	takeOverAfter = 3           // directories that were asked for,
	takeOverTime  = time.Second // the last one so lately
)

// takesTree tells whether this client seems to remove a tree, and wants what it lists exclusive at
// once; l.mu is held.
func (l *leases) takesTree() bool {
	return l.wantedDirs >= takeOverAfter && time.Since(l.wantedAt) <= takeOverTime
}

// takesOver tells whether that is to be done, and notes it.
func (l *leases) takesOver(dir proto.InodeID) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	h := l.usable(dir) // exclusive it may be already, as an entry of the one above
	if !l.takesTree() || !l.mayWant(h) || h.dir().along.busy || h.dir().along.taken {
		return false
	}
	l.wantedAt = time.Now()
	h.dir().along = along{busy: true, alone: true, taken: true}
	return true
}

// beginAlong gives what is to be read now; nil: nothing.
func (l *leases) beginAlong(dir proto.InodeID, alone bool) *pb.ReadDirRequest {
	l.mu.Lock()
	defer l.mu.Unlock()
	h := l.readable(dir)
	if h == nil || alone && !h.writes() {
		return nil
	}
	a := &h.dir().along
	if a.alone != h.writes() { // what was read in vain before tells nothing
		*a = along{questions: max(a.questions, 0), alone: h.writes(), taken: a.taken}
	}
	if a.questions++; a.questions < alongFrom || a.over || a.enough() {
		return nil
	}
	return l.nextAlong(dir, a)
}

// walkInto is beginAlong for a directory that nobody has asked about, where a walk has come to; nil: none has.
func (l *leases) walkInto(dir proto.InodeID) *pb.ReadDirRequest {
	l.mu.Lock()
	defer l.mu.Unlock()
	h := l.readable(dir)
	if h == nil || h.writes() || h.names != nil || h.dir().along.questions != 0 || !l.isWalk(dir) {
		return nil
	}
	a := &h.dir().along
	a.questions = alongFrom
	return l.nextAlong(dir, a)
}

// readable finds the lease on a directory that more may be read of now; l.mu is held.
func (l *leases) readable(dir proto.InodeID) *lease {
	h := l.usable(dir)
	if h == nil || h.recall != nil || l.distrusted.has(dir) || h.dir().along.busy {
		return nil
	}
	return h
}

// nextAlong is what is read next; l.mu is held.
func (l *leases) nextAlong(dir proto.InodeID, a *along) *pb.ReadDirRequest {
	if a.size = min(2*a.size, alongMost); a.size == 0 {
		a.size = alongFirst
	}
	a.busy = true
	req := &pb.ReadDirRequest{Inode: uint64(dir), Cookie: a.next, MaxEntries: uint32(a.size), Attrs: true, Alone: a.alone, Recall: true}
	if a.next == 0 && !a.alone { // who goes through a tree by names goes through it, too
		if req.Also, req.Deep = l.stepOn(dir); len(req.Also) > 0 || req.Deep > 0 {
			req.MaxEntries = pageWithAttrs
		}
	}
	return req
}

// endAlong takes in what was read. When all of the directory has been, and names are asked for all
// the same, leases on them have gone: after a while it is begun again.
func (l *leases) endAlong(dir proto.InodeID, page *DirPage, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	h := l.held[dir]
	if h == nil {
		return
	}
	a := &h.dir().along
	a.busy = false
	vain := 0 // others are at work on them
	for i := range page.Entries {
		e := &page.Entries[i]
		if got := l.held[e.Inode]; e.Attr == nil || a.alone && (got == nil || !got.writes()) {
			vain++
		}
	}
	a.read += len(page.Entries)
	switch n := len(page.Entries); {
	case err != nil:
		a.over = true
	case vain > n/2 || a.worthWaiting(vain): // they have been asked for them, and may have given them back the next time
		a.read, a.size = a.read-n, a.size/2
		a.vain = min(a.vain+1, alongPatience)
		a.questions = alongFrom - 1<<a.vain
	case page.End || n == 0:
		*a = along{questions: -a.read / alongPause, alone: a.alone, taken: a.taken}
	default:
		a.next, a.vain = page.Entries[n-1].Cookie, 0
	}
}
