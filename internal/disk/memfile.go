package disk

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"maps"
	"slices"
	"syscall"
	"time"
)

// memFile is an open file of a Mem.
type memFile struct {
	mem      *Mem
	node     *node
	name     string
	writable bool
	closed   bool // mem.mu protects it
	failures int  // of node, as far as this file was told; mem.mu protects it

	fsFailures int // the same of mem
}

func (f *memFile) Name() string { return f.name }

func (f *memFile) ReadAt(p []byte, off int64) (int, error) {
	if err := f.begin(OpRead, off < 0); err != nil {
		return 0, err
	}
	defer f.mem.mu.Unlock()
	n := f.node.live.readAt(p, off)
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

func (f *memFile) WriteAt(p []byte, off int64) (int, error) {
	err := f.begin(OpWrite, off < 0 || !f.writable)
	if part, ok := err.(*partialError); ok {
		f.mem.mu.Lock()
		err, p = part.err, p[:len(p)/2]
	} else if err != nil {
		return 0, err
	}
	defer f.mem.mu.Unlock()
	if !f.mem.room(f.node, off, int64(len(p))) {
		return 0, pathError("write", f.name, syscall.ENOSPC)
	}
	f.node.live.writeAt(p, off)
	f.node.touch(off, int64(len(p)))
	return len(p), err
}

// Sync makes the file durable. When it is made to fail, what it should have made
// durable stays unsynced for good: each other open file of the same content is
// told once, by the failure of its next Sync, and later ones skip it.
func (f *memFile) Sync() error {
	if err := f.beginSync(); err != nil {
		return err
	}
	defer f.mem.mu.Unlock()
	f.node.sync()
	return nil
}

// sync makes durable what did not fail to be.
func (n *node) sync() {
	n.synced.resize(n.live.size)
	for index, d := range n.unsynced {
		if d.failed == 0 {
			n.synced.share(&n.live, index)
			delete(n.unsynced, index)
			continue
		}
		(d.changed &^ d.failed).each(index, func(sector int64) { n.synced.copySector(&n.live, sector) })
		n.unsynced[index] = dirt{d.failed, d.failed}
	}
}

// failSync has what is not durable stay so for good.
func (n *node) failSync() {
	for index, d := range n.unsynced {
		n.unsynced[index] = dirt{d.changed, d.changed}
	}
	n.failures++
}

// FailWriteBack fails the kernel's background write-back of a file. As on Linux, the error is
// reported once to each descriptor by Sync, and independently once to each by SyncAll.
func (m *Mem) FailWriteBack(name string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if n, err := m.find(name); err == nil && len(n.unsynced) > 0 {
		n.failSync()
		m.failures++
	}
}

// Evict has what a failed Sync left behind leave the page cache, as the kernel may at any
// time: from then on files read as on the disk there, and the failure is forgotten.
func (m *Mem) Evict() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.root.each(func(n *node) {
		for index, d := range n.unsynced {
			d.failed.each(index, func(sector int64) {
				n.live.copySector(&n.synced, sector)
				n.unsynced.clear(sector)
			})
		}
		n.marked = n.marked && n.told == n.failures // only an evicted inode forgets a failure
		n.told = n.failures
	})
}

// SyncAll is made to fail as if each write to the disk had failed: every file with
// something unsynced fails its next Sync, and every other open file its next SyncAll.
// With errors.ErrUnsupported it does nothing.
func (f *memFile) SyncAll() error {
	err := f.begin(OpSyncAll, false)
	if errors.Is(err, errors.ErrUnsupported) {
		return err
	}
	if err != nil {
		f.mem.mu.Lock()
	}
	defer f.mem.mu.Unlock()
	f.mem.root.each(func(n *node) {
		switch {
		case err == nil:
			n.sync()
		case len(n.unsynced) > 0:
			n.failSync()
			f.mem.failures++
		}
	})
	if err == nil {
		f.mem.syncNames()
	}
	if err == nil && f.fsFailures < f.mem.failures {
		err = pathError("syncfs", f.name, syscall.EIO)
	}
	f.fsFailures = f.mem.failures
	return err
}

// WriteSynced fails as Sync does, and is counted as one.
func (f *memFile) WriteSynced(p []byte, off int64) error {
	if _, err := f.WriteAt(p, off); err != nil {
		return err
	}
	if err := f.beginSync(); err != nil {
		return err
	}
	defer f.mem.mu.Unlock()
	n, end := f.node, off+int64(len(p))
	n.synced.size = max(n.synced.size, end)
	for sector := off / sectorSize; sector*sectorSize < end; sector++ {
		n.synced.copySector(&n.live, sector)
		n.unsynced.clear(sector)
	}
	return nil
}

// beginSync is begin of what makes something durable.
func (f *memFile) beginSync() error {
	if err := f.begin(OpSync, false); err != nil {
		f.mem.mu.Lock()
		defer f.mem.mu.Unlock()
		f.node.failSync()
		f.tell()
		return err
	}
	if f.failures < f.node.failures {
		f.tell()
		f.mem.mu.Unlock()
		return pathError("sync", f.name, syscall.EIO)
	}
	return nil
}

// tell needs mem.mu.
func (f *memFile) tell() { f.failures, f.node.told = f.node.failures, f.node.failures }

// WriteOut makes nothing durable: a crash may come before the bytes are on the disk.
func (f *memFile) WriteOut(off, n int64) {
	if f.begin(OpWriteOut, off < 0 || n < 0 || !f.writable) == nil {
		f.mem.mu.Unlock()
	}
}

func (f *memFile) Truncate(size int64) error {
	if err := f.begin(OpTruncate, size < 0 || !f.writable); err != nil {
		return err
	}
	defer f.mem.mu.Unlock()
	f.node.truncate(size)
	return nil
}

func (f *memFile) Size() (int64, error) {
	if err := f.begin(OpStat, false); err != nil {
		return 0, err
	}
	defer f.mem.mu.Unlock()
	return f.node.live.size, nil
}

func (f *memFile) Allocate(off, n int64) error {
	if err := f.begin(OpAllocate, off < 0 || n < 0 || !f.writable); err != nil {
		return err
	}
	defer f.mem.mu.Unlock()
	if !f.mem.room(f.node, off, n) {
		return pathError("fallocate", f.name, syscall.ENOSPC)
	}
	if off+n > f.node.live.size {
		f.node.truncate(off + n)
	}
	eachPage(off, n, func(index, _, _, _ int64) { f.node.allocate(index) })
	return nil
}

func (n *node) allocate(index int64) {
	if n.allocated == nil {
		n.allocated = map[int64]bool{}
	}
	if n.allocated[index] = true; n.live.pages[index] == nil {
		n.live.put(index, zeroPage)
	}
}

// ReadAhead has no effect: all is in memory.
func (f *memFile) ReadAhead(int64) {}

func (f *memFile) SetMark(on bool) {
	f.mem.mu.Lock()
	defer f.mem.mu.Unlock()
	f.node.marked = on
}

func (f *memFile) Marked() bool {
	f.mem.mu.Lock()
	defer f.mem.mu.Unlock()
	return f.node.marked
}

func (f *memFile) PunchHole(off, n int64) error {
	if err := f.begin(OpPunchHole, off < 0 || n < 0 || !f.writable); err != nil {
		return err
	}
	defer f.mem.mu.Unlock()
	f.node.zero(off, off+n)
	return nil
}

// reflink charges the shared pages twice.
func (f *memFile) reflink(from File, n int64) error {
	source, ok := from.(*memFile)
	if !ok || source.mem != f.mem || !f.mem.allowsReflinks() {
		return errors.ErrUnsupported
	}
	if err := f.begin(OpReflink, n%pageSize != 0 || !f.writable); err != nil {
		return err
	}
	defer f.mem.mu.Unlock()
	f.node.zero(0, n)
	for index := range source.node.live.pages {
		if index < n/pageSize {
			f.node.live.share(&source.node.live, index)
			f.node.touch(index*pageSize, pageSize)
		}
	}
	return nil
}

func (f *memFile) unshare(int64, int64) error { return nil }

func (f *memFile) dedupe(from File, off, n int64) (same bool, err error) {
	source, ok := from.(*memFile)
	if !ok || source.mem != f.mem || !f.mem.allowsReflinks() {
		return false, errors.ErrUnsupported
	}
	block := f.traits().BlockSize
	if err := f.begin(OpReflink, off%block != 0 || n%block != 0 || n > MaxDedupe || !f.writable); err != nil {
		return false, err
	}
	defer f.mem.mu.Unlock()
	mine, theirs := make([]byte, n), make([]byte, n)
	f.node.live.readAt(mine, off)
	source.node.live.readAt(theirs, off)
	if !bytes.Equal(mine, theirs) {
		return false, nil
	}
	for index := off / pageSize; index < (off+n)/pageSize; index++ {
		if source.node.live.pages[index] != nil {
			f.node.live.share(&source.node.live, index)
		}
	}
	return true, nil
}

// sharedBytes counts the pages that another named file has at the same offset.
func (f *memFile) sharedBytes(n int64) (shared int64, err error) {
	f.mem.mu.Lock()
	defer f.mem.mu.Unlock()
	files := f.mem.root.files()
	for index, pg := range f.node.live.pages {
		has := func(other *node) bool { return other != f.node && other.live.pages[index] == pg }
		if index*pageSize < n && pg != zeroPage && slices.ContainsFunc(files, has) {
			shared += pageSize
		}
	}
	return shared, nil
}

// files lists the files in a tree.
func (n *node) files() (list []*node) {
	if !n.mode.IsDir() {
		return []*node{n}
	}
	for _, child := range n.entries {
		list = append(list, child.files()...)
	}
	return list
}

func (f *memFile) traits() Traits {
	return Traits{Reflinks: f.mem.allowsReflinks(), BlockSize: max(pageSize, f.mem.blockSize)}
}

// SetBlockSize makes Dedupe refuse parts of such blocks. Call it before any other use.
func (m *Mem) SetBlockSize(bytes int64) { m.blockSize = bytes }

// AllowReflinks makes Reflink work from now on.
func (m *Mem) AllowReflinks() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.reflinks = true
}

func (m *Mem) allowsReflinks() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.reflinks
}

func (f *memFile) Close() error {
	f.mem.mu.Lock()
	defer f.mem.mu.Unlock()
	if f.closed {
		return pathError("close", f.name, fs.ErrClosed)
	}
	f.closed = true
	return nil
}

// begin starts an operation: it returns an error, or leaves mem.mu locked.
func (f *memFile) begin(op Op, invalid bool) error {
	if err := f.mem.enter(op, f.name); err != nil {
		return err
	}
	f.mem.mu.Lock()
	switch {
	case f.closed:
		f.mem.mu.Unlock()
		return pathError(string(op), f.name, fs.ErrClosed)
	case invalid:
		f.mem.mu.Unlock()
		return pathError(string(op), f.name, syscall.EINVAL)
	}
	return nil
}

// touch notes that n bytes at off were written.
func (n *node) touch(off, count int64) {
	n.modified = time.Now()
	n.unsynced.change(off/sectorSize, (off+count+sectorSize-1)/sectorSize)
}

func (n *node) zero(off, end int64) {
	n.modified = time.Now()
	n.live.zero(off, end, func(sector int64) { n.unsynced.change(sector, sector+1) })
	maps.DeleteFunc(n.allocated, func(index int64, _ bool) bool { return n.live.pages[index] == nil })
}

func (n *node) truncate(size int64) {
	n.zero(size, max(size, n.live.size))
	n.live.resize(size)
}
