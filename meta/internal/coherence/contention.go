package coherence

import (
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/distrifs/distrifs/meta/leases"
	"github.com/distrifs/distrifs/proto"
)

// A lease on a directory that several clients change is recalled before it has saved a request, and
// the recall doubles the cost of each change. In such a contended directory, clients get search
// leases and send every operation to the master. This affects speed only.
const (
	maxContended   = 4096
	contendedAfter = 2           // changes that had to recall a lease
	contentionGap  = time.Second // without a change; then the directory starts over
	cacheAfter     = 8           // reads between two changes, or changes in a row, before a lease pays
	soloAfter      = 32          // changes with no request of another session end the contention
	heavyFor       = 64          // changes; then a heavy reader must show again that leases pay
)

// contention decides which directories are contended. Leases.mu guards it.
type contention struct {
	now  func() time.Time
	dirs *simplelru.LRU[proto.InodeID, *dirUse]
}

// dirUse is the recent use of a directory in which a change has recalled a lease.
type dirUse struct {
	conflicts int
	changedAt time.Time
	counter   uint64                  // the directory's at the last change
	writer    proto.SessionID         // of the last change
	streak    int                     // its changes in a row
	solo      int                     // those of them since another session's last request
	reads     map[proto.SessionID]int // since the last change
	// heavy holds the sessions that have exceeded cacheAfter, and for how many more changes they get a
	// lease at their first read. Each stat below a directory reads it, so a long listing would
	// otherwise pay cacheAfter requests for every change.
	heavy map[proto.SessionID]int
}

func newContention(now func() time.Time) contention {
	dirs, _ := simplelru.NewLRU[proto.InodeID, *dirUse](maxContended, nil) // the size is valid
	return contention{now, dirs}
}

func (c *contention) find(dir proto.InodeID) *dirUse {
	d, _ := c.dirs.Peek(dir)
	if d != nil && c.now().Sub(d.changedAt) > contentionGap {
		c.dirs.Remove(dir)
		return nil
	}
	return d
}

// changed records a change of a directory's entries. conflict says that it recalls a lease.
func (c *contention) changed(dir proto.InodeID, by proto.SessionID, conflict bool) (contended bool) {
	d := c.find(dir)
	switch {
	case d == nil && !conflict:
		return false
	case d == nil:
		d = &dirUse{reads: map[proto.SessionID]int{}, heavy: map[proto.SessionID]int{}}
	case d.writer != by:
		d.streak, d.solo = 0, 0
	}
	if conflict {
		d.conflicts, d.solo = d.conflicts+1, 0
	}
	d.changedAt, d.writer, d.streak, d.solo = c.now(), by, d.streak+1, d.solo+1
	if d.solo > soloAfter {
		c.dirs.Remove(dir)
		return false
	}
	clear(d.reads)
	for reader := range d.heavy {
		if d.heavy[reader]--; d.heavy[reader] < 0 || reader == by {
			delete(d.heavy, reader)
		}
	}
	c.dirs.Add(dir, d)
	return d.conflicts >= contendedAfter
}

// counted records a change, with the directory's change counter. Many write-backs since the last
// conflict show that an exclusive lease has paid, and reset the history.
func (c *contention) counted(dir proto.InodeID, counter uint64, by proto.SessionID, conflict bool) (contended bool) {
	if d := c.find(dir); d != nil && d.conflicts < contendedAfter && counter > d.counter+soloAfter {
		c.dirs.Remove(dir)
	}
	contended = c.changed(dir, by, conflict)
	if d, ok := c.dirs.Peek(dir); ok {
		d.counter = counter
	}
	return contended
}

// changesEntries records the request as a change of a directory's entries. It needs Leases.mu.
func (c *Claim) changesEntries(t *leases.Table, dir proto.InodeID) (contended bool) {
	id := c.call.SessionID()
	attr, _ := c.st.Attr(dir) // the check has found it
	return c.leases.contention.counted(dir, attr.Change, id, t.CachedByOthers(id, dir))
}

// read records a reply that describes an inode. mayCache says that a shared lease would pay for this
// session although the inode is a contended directory.
func (c *contention) read(ino proto.InodeID, by proto.SessionID) (contended, mayCache bool) {
	d := c.find(ino)
	if d == nil || d.conflicts < contendedAfter {
		return false, false
	}
	if by != d.writer {
		d.solo = 0
	}
	if d.reads[by]++; d.reads[by] > cacheAfter {
		d.heavy[by] = heavyFor
	}
	_, heavy := d.heavy[by]
	return true, heavy || by == d.writer && d.streak > cacheAfter
}
