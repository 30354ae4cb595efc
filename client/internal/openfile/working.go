package openfile

import (
	"context"
	"io"
	"slices"
	"syscall"
	"time"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/datacache"
	"github.com/distrifs/distrifs/client/internal/readahead"
	"github.com/distrifs/distrifs/internal/hostflags"
	"github.com/distrifs/distrifs/proto"
)

// A kernel also drops a file's pages after its own writes, and when it resizes the file. So under a
// kernel, the client keeps a write-through copy of each file that is both read and written.

// Programs reopen their files, so a copy outlasts the last close.
const (
	maxClosedCopies = 64
	closedCopyLife  = time.Minute
)

// workingCopy is valid under one lease and for one Inode.content, so a change that does not update it
// voids it. Its last block is padded with zeros. It is guarded by Inode.mu.
type workingCopy struct {
	data    *datacache.File
	epoch   datacache.Epoch
	lease   fstypes.Lease
	content uint64
}

// closedCopy is the working copy of an inode without state. It is guarded by Table.mu.
type closedCopy struct {
	*workingCopy
	id     proto.InodeID
	change uint64
	read   bool
	at     time.Time
}

// working returns the valid copy, which it starts if one is wanted, or nil. i.mu is held.
func (i *Inode) working() *workingCopy {
	r := &i.retention
	if !r.updated {
		return nil
	}
	lease := i.Cache.Lease(i.id)
	usable := lease != nil && lease == i.lease && i.lost == nil && r.copy == nil
	if c := r.working; c != nil && (!usable || c.lease != lease || c.content != i.content) {
		r.dropWorking()
	}
	if r.working == nil && usable && i.Cache.KernelCaches(i.id) {
		r.working = &workingCopy{data: i.table.retained.Open(), lease: lease, content: i.content}
	}
	return r.working
}

func (r *retention) dropWorking() {
	if r.working != nil {
		r.working.data.Close()
		r.working = nil
	}
}

// readWorking is read through the working copy.
func (i *Inode) readWorking(ctx context.Context, ahead *readahead.Stream, p []byte, off int64) (n int, err error) {
	i.mu.Lock()
	i.retention.read = true
	c, content, size := i.working(), i.content, i.size()
	if c == nil || off < 0 || off >= size {
		i.mu.Unlock()
		return i.read(ctx, ahead, p, off)
	}
	hit := c.data.Read(c.epoch, p[:min(int64(len(p)), size-off)], off)
	i.mu.Unlock()
	i.Session.Traffic.Read.Add(uint64(hit))
	rest := off + int64(hit)
	if hit == len(p) {
		return hit, nil
	} else if rest == size {
		return hit, io.EOF
	}
	if n, err = i.read(ctx, ahead, p[hit:], rest); err != nil && err != io.EOF {
		return 0, err
	}
	i.mu.Lock()
	unchanged := i.working() == c && i.content == content
	if unchanged {
		c.data.Update(p[hit:hit+n], rest, size)
	}
	i.mu.Unlock()
	if !unchanged && hit > 0 { // the two parts may be from different states
		return i.read(ctx, ahead, p, off)
	}
	return hit + n, err
}

// contentWritten advances the content version for a write that the size does not include yet. i.mu is
// held.
func (i *Inode) contentWritten(p []byte, off int64) {
	i.retention.updated = i.retention.updated || i.retention.read
	c := i.working()
	if i.content++; c != nil {
		c.data.Update(p, off, i.size())
		c.content = i.content
	}
}

// contentChanged advances the content version for any other change from start up to end. i.mu is held.
func (i *Inode) contentChanged(start, end int64) {
	c := i.working()
	if i.content++; c != nil {
		if c.content = i.content; start < end {
			c.epoch = c.data.Invalidate(func(from, to uint64) bool { return from < uint64(end) && uint64(start) < to })
		}
	}
}

// openWorking follows an open, and resumes the copy from the last close. i.mu is held.
func (i *Inode) openWorking(flags uint32) {
	r := &i.retention
	updates := flags&(syscall.O_ACCMODE|hostflags.Direct) == syscall.O_RDWR
	// A file that was only written and is now only read is not a database. Its reader may have dropped the
	// kernel's caches in order to verify or measure the servers.
	if r.closedAs != 0 && (r.closedAs != i.attr.Change || !updates && !r.read) {
		r.dropWorking()
	}
	r.updated, r.closedAs = r.updated || updates || r.working != nil, 0
}

// closeWorking hands the copy to the table. Table.mu and i.mu are held.
func (i *Inode) closeWorking() {
	if c := i.working(); c != nil && !i.isDirty() && i.failures == 0 && i.attr.Nlink > 0 {
		i.table.closed = append(i.table.closed, closedCopy{c, i.id, i.attr.Change, i.retention.read, time.Now()})
		i.retention.working = nil
		i.table.expireCopies()
	}
	i.retention.dropWorking()
}

// takeCopy returns the retention of a new Inode. t.mu is held.
func (t *Table) takeCopy(id proto.InodeID) (r retention) {
	if k := slices.IndexFunc(t.closed, func(c closedCopy) bool { return c.id == id }); k >= 0 {
		r.working, r.closedAs, r.read = t.closed[k].workingCopy, t.closed[k].change, t.closed[k].read
		r.working.content, t.closed = 0, slices.Delete(t.closed, k, k+1)
	}
	return r
}

// expireCopies needs t.mu.
func (t *Table) expireCopies() {
	for len(t.closed) > maxClosedCopies || len(t.closed) > 0 && time.Since(t.closed[0].at) > closedCopyLife {
		t.closed[0].data.Close()
		t.closed = slices.Delete(t.closed, 0, 1)
	}
}
