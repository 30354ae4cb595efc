package openfile

import (
	"cmp"
	"context"
	"io"
	"slices"
	"syscall"
	"time"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/client/internal/datacache"
	"github.com/distrifs/distrifs/client/internal/readahead"
	"github.com/distrifs/distrifs/internal/hostflags"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A kernel drops all pages of a file that changes, or caches none. So the client keeps its own copy of
// a file that is read while it is being written. Its own writes update the copy. After those of another
// client, it asks the master which bytes were modified, and drops only those.

const (
	retainedShare = 2 // the copies may take this fraction of Config.ReadBuffer

	// Programs reopen their files, so a copy outlasts the last close.
	maxClosedCopies = 64
	closedCopyLife  = time.Minute
)

// retention decides whether a file has a copy. It is guarded by Inode.mu.
type retention struct {
	copy     *fileCopy
	closedAs uint64 // the change counter that the copy was closed with, until the next open
	readEnd  int64  // of all reads since this client last changed the file
	read     bool   // without O_DIRECT
	updated  bool   // this client both reads and writes the file
	shared   bool   // another client writes to it, and this one has not since
}

// fileCopy is current under one lease and for one Inode.content, so a change that does not update it
// makes it stale. Its last block is padded with zeros. It is guarded by Inode.mu.
type fileCopy struct {
	data    *datacache.File
	epoch   datacache.Epoch
	lease   fstypes.Lease
	content uint64
	updated bool // retention.updated at the last close

	asking  token           // one request for changes
	version *pb.DataVersion // of the data at the master; nil: a stale copy is of no use
	size    int64           // of that version
}

// closedCopy is the retention of an inode without state. It is guarded by Table.mu.
type closedCopy struct {
	retention
	id proto.InodeID
	at time.Time
}

// NoteWriteShared precedes an open of a file that another client is writing to. A mount would have its
// kernel cache the file otherwise. A program has no such cache, and gets a copy only after a change.
func (i *Inode) NoteWriteShared() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.retention.shared = i.retention.shared || i.Session.Sizes() != nil
}

// changedByOthers leaves out a client that reads and writes by turns, which would ask in vain.
func (r *retention) changedByOthers() {
	if r.shared = r.shared || r.readEnd > 0; r.copy != nil {
		r.copy.lease = nil
	}
}

func (r *retention) drop() {
	if r.copy != nil {
		r.copy.data.Close()
		r.copy = nil
	}
}

// wantsCopy needs i.mu.
func (i *Inode) wantsCopy() bool {
	r := &i.retention
	return i.lost == nil && (r.shared && r.read || r.updated && i.Cache.KernelCaches(i.id))
}

// currentLease returns the valid lease that covers i.attr, or nil. i.mu is held.
func (i *Inode) currentLease() fstypes.Lease {
	if lease := i.Cache.Lease(i.id); lease == i.lease {
		return lease
	}
	return nil
}

// currentCopy returns the copy if it is current, or nil. It starts one that is wanted. i.mu is held.
func (i *Inode) currentCopy() *fileCopy {
	if !i.wantsCopy() {
		return nil
	}
	r, lease := &i.retention, i.currentLease()
	switch c := r.copy; {
	case c == nil:
	case lease != nil && c.lease == lease && c.content == i.content:
		return c
	case c.version != nil && r.shared:
		return nil
	}
	if r.drop(); lease != nil {
		r.copy = &fileCopy{data: i.table.retained.Open(), lease: lease, content: i.content, asking: newToken()}
	}
	return r.copy
}

// readRetaining is read through the copy.
func (i *Inode) readRetaining(ctx context.Context, ahead *readahead.Stream, p []byte, off int64) (n int, err error) {
	r := &i.retention
	i.mu.Lock()
	if r.read = true; r.shared {
		i.mu.Unlock()
		if err := i.refresh(ctx); err != nil {
			return 0, err
		}
		defer i.Cache.BeginRead(i.id)()
		i.mu.Lock()
		i.revalidateCopy(ctx, off, len(p))
	}
	c, content, size, shared := i.currentCopy(), i.content, i.size(), r.shared
	if c == nil || off < 0 || off >= size {
		i.mu.Unlock()
		n, err = i.read(ctx, ahead, p, off)
		i.mu.Lock()
		defer i.mu.Unlock()
		r.noteRead(off, n)
		return n, err
	}
	want := int(min(int64(len(p)), size-off))
	n = c.data.Read(c.epoch, p[:want], off)
	r.noteRead(off, want)
	if i.mu.Unlock(); n < want {
		rest, current, err := i.fillCopy(ctx, ahead, c, content, shared, p[n:want], off+int64(n))
		if err != nil {
			return 0, err
		}
		if n+rest < want || n > 0 && !current { // the two parts may be from different states
			return i.read(ctx, ahead, p, off)
		}
	}
	if want < len(p) {
		return want, io.EOF
	}
	return want, nil
}

func (r *retention) noteRead(off int64, n int) {
	if n > 0 {
		r.readEnd = max(r.readEnd, off+int64(n))
	}
}

// fillCopy reads p and stores it, and reports whether the copy has stayed current with this content.
// No kernel rounds the reads of a shared file up to whole blocks, which are all that a copy stores.
func (i *Inode) fillCopy(ctx context.Context, ahead *readahead.Stream, c *fileCopy, content uint64, shared bool, p []byte, off int64) (n int, current bool, err error) {
	blocks, start := p, off
	if end := off + int64(len(p)); shared && (off%proto.BlockSize != 0 || end%proto.BlockSize != 0) {
		start -= off % proto.BlockSize
		blocks = make([]byte, (end-start+proto.BlockSize-1)/proto.BlockSize*proto.BlockSize)
	}
	got, err := i.read(ctx, ahead, blocks, start)
	if err != nil && err != io.EOF {
		return 0, false, err
	}
	if n = got; len(blocks) > len(p) {
		n = copy(p, blocks[min(int(off-start), got):got])
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	switch {
	case i.currentCopy() != c || i.content != content:
		return n, false, nil
	case shared:
		c.data.Put(c.epoch, blocks[:got], start, i.size())
	default:
		c.data.Update(blocks[:got], start, i.size())
	}
	return n, true, nil
}

// mustAsk reports whether a read should ask the master for the version of the copy. A current copy
// needs one once it is worth keeping. A stale one is left alone while the program only follows the end
// of the file. i.mu is held.
func (i *Inode) mustAsk(off int64, n int) bool {
	r := &i.retention
	if c := i.currentCopy(); c != nil {
		return c.version == nil && c.data.IsLarge() && r.shared && !i.Cache.HoldsExclusive(i.id) && !i.isDirty()
	}
	return r.copy != nil && r.copy.version != nil && off < i.size() && min(off+int64(n), i.size()) <= r.readEnd &&
		i.currentLease() != nil && !i.isDirty()
}

// revalidateCopy makes the copy current if that serves a read. If it fails, the read does without. i.mu
// is held, and released meanwhile.
func (i *Inode) revalidateCopy(ctx context.Context, off int64, n int) {
	if !i.mustAsk(off, n) {
		return
	}
	c := i.retention.copy
	var err error
	if i.unlocked(func() { err = c.asking.acquire(ctx, "read") }); err != nil {
		return
	}
	defer c.asking.release()
	if !i.mustAsk(off, n) || i.retention.copy != c {
		return
	}
	lease, content, since := i.lease, i.content, cmp.Or(c.version, &pb.DataVersion{})
	var changes *pb.DataChanges
	i.unlocked(func() { changes, err = i.dataChanges(ctx, since) })
	if err != nil || i.retention.copy != c || i.currentLease() != lease || i.content != content {
		return
	}
	if c.lease != lease || c.content != content {
		padded := uint64(c.size)
		c.epoch = c.data.Invalidate(func(start, end uint64) bool {
			return !changes.GetKnown() || c.size != i.size() && start < padded && padded < end ||
				slices.ContainsFunc(changes.Modified, func(m *pb.ByteRange) bool { return m.Start < end && start < m.End })
		})
	}
	c.lease, c.content, c.size = lease, content, i.size()
	c.version = cmp.Or(changes.GetVersion(), &pb.DataVersion{})
}

func (i *Inode) dataChanges(ctx context.Context, since *pb.DataVersion) (*pb.DataChanges, error) {
	stamp := i.Chunks.Stamp()
	changes, chunk, err := i.Session.DataChanges(ctx, i.id, since)
	if err == nil && chunk != nil {
		i.Chunks.Fill(stamp, i.id, chunk.Index, chunkmap.FromWire(chunk))
	}
	return changes, err
}

// changeHere advances the content version for a change by this client, and returns the copy that the
// caller must update, or nil. i.mu is held.
func (i *Inode) changeHere() *fileCopy {
	r := &i.retention
	r.shared, r.readEnd = false, 0
	c := i.currentCopy()
	if i.content++; c == nil {
		r.drop()
	} else {
		c.content, c.version = i.content, nil // the master will not know of a write that fails
	}
	return c
}

// contentWritten records a write that the size does not include yet. i.mu is held.
func (i *Inode) contentWritten(p []byte, off int64) {
	i.retention.updated = i.retention.updated || i.retention.read
	if c := i.changeHere(); c != nil {
		c.data.Update(p, off, i.size())
	}
}

// contentChanged records any other change from start up to end. i.mu is held.
func (i *Inode) contentChanged(start, end int64) {
	if c := i.changeHere(); c != nil && start < end {
		c.epoch = c.data.Invalidate(func(from, to uint64) bool { return from < uint64(end) && uint64(start) < to })
	}
}

// openCopy follows an open, and resumes the copy from the last close. i.mu is held.
func (i *Inode) openCopy(flags uint32) {
	r := &i.retention
	updates := flags&(syscall.O_ACCMODE|hostflags.Direct) == syscall.O_RDWR
	if r.closedAs != 0 && r.copy != nil {
		switch {
		case r.closedAs != i.attr.Change:
			r.copy.lease = nil
		case !updates && !r.read:
			// A file that was only written and is now only read is not a database. Its reader may have
			// dropped the kernel's caches in order to verify or measure the servers.
			r.drop()
		case r.copy.updated:
			updates = true
		}
	}
	r.updated, r.closedAs = r.updated || updates, 0
}

// closeCopy hands the copy to the table. Table.mu and i.mu are held.
func (i *Inode) closeCopy() {
	r := &i.retention
	current := i.currentCopy() != nil
	if c := r.copy; c != nil && i.wantsCopy() && !i.isDirty() && i.failures == 0 && i.attr.Nlink > 0 {
		if c.content, c.updated = 0, r.updated; !current {
			c.lease = nil
		}
		kept := retention{copy: c, closedAs: i.attr.Change, readEnd: r.readEnd, read: r.read}
		i.table.closed, r.copy = append(i.table.closed, closedCopy{kept, i.id, time.Now()}), nil
		i.table.expireCopies()
	}
	r.drop()
}

// takeCopy returns the retention of a new Inode. t.mu is held.
func (t *Table) takeCopy(id proto.InodeID) (r retention) {
	if k := slices.IndexFunc(t.closed, func(c closedCopy) bool { return c.id == id }); k >= 0 {
		r = t.closed[k].retention
		t.closed = slices.Delete(t.closed, k, k+1)
	}
	return r
}

// expireCopies needs t.mu.
func (t *Table) expireCopies() {
	for len(t.closed) > maxClosedCopies || len(t.closed) > 0 && time.Since(t.closed[0].at) > closedCopyLife {
		t.closed[0].drop()
		t.closed = slices.Delete(t.closed, 0, 1)
	}
}
