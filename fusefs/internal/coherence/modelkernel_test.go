package coherence

import (
	"cmp"
	"context"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/procfs"
)

// modelKernel is the kernel's side of one regular file: its size, attribute version, pages and page
// locks. Each method names the function of Linux that it stands for. A thread can be descheduled at
// every call of preempt, for a time that the seed decides. The kernel is preemptible, and
// zeroes the gap before a buffered write.
//
// Kernel code runs with mu held, and releases it whenever it waits.
type modelKernel struct {
	*schedule
	tracker *Tracker
	file    *modelFile

	threads  map[uint32]*thread
	inFlight map[uint64]bool
	requests uint64
	steps    [][]any // for a failure's report
	started  uint32

	helping, hidesCallers bool // see LookUp
	refreshing, touching  atomic.Int32

	size              uint64
	version           uint64 // attr_version
	mtime             uint64
	mode              uint32
	attrsUntil        time.Time
	sizeUnstable      bool // FUSE_I_SIZE_UNSTABLE
	noSec             bool // S_NOSEC
	inodeLocked       bool
	appendAt          uint64 // the size when a write took that lock
	writing           span   // through the page cache; a write-back leaves those pages alone
	zeroesOnWriteBack bool
	weakExpiry        bool // see dirlock.go
	unprivileged      bool // the helper cannot take the inode lock
	lateCuts          bool // a thread that applies a new size is descheduled for longer
	lateWriters       bool // so are a direct writer before it raises the size, and a write-back that has zeroed
	noWrite           bool // fuse_set_nowrite
	writeBacks        int
	pages             map[uint64]*page // by offset
	backHandle        *Handle          // for write-backs
	maxSize           uint64
}

type page struct {
	data                    []byte
	locked, uptodate, dirty bool
	mapped                  bool // a load needs no fault
	writeBack               bool // in progress
}

type thread struct {
	id          uint32 // 0 if it is not visible
	number      uint32 // unique
	activity    procfs.Activity
	outsideRead bool
	reads       bool // it is in read or sendfile
	splices     bool // in place of read
	maps        bool // it uses only a mapping
	stats       bool // it is in stat(2)
	locks       bool // it has the inode's lock
	discarded   bool // its next WRITE
}

func (k *modelKernel) newThread() *thread {
	k.started++
	return &thread{number: k.started}
}

// newProgram returns a thread that has sent no request yet.
func (k *modelKernel) newProgram(hidden bool) *thread {
	t := k.newThread()
	if t.activity = asleep; !hidden {
		t.id = 1<<30 + t.number // no thread of this process has that
		k.threads[t.id] = t
	}
	return t
}

const (
	modelNode = 2
	readAhead = 8 // pages
)

var (
	running = procfs.Running
	asleep  = procfs.Idle
	onPage  = procfs.OnPage
)

// schedule derives every delay from the seed and the fake time, so that a seed replays.
type schedule struct {
	seed    uint64
	mu      sync.Mutex
	changed sync.Cond
}

// delay sleeps, mostly for microseconds, and sometimes for longer than a recall takes.
func (s *schedule) delay(salt uint32) {
	r := rand.New(rand.NewPCG(s.seed, uint64(time.Now().UnixNano())+uint64(salt)<<40))
	longest := 40 * time.Microsecond
	if r.IntN(12) == 0 {
		longest = 8 * time.Millisecond
	}
	time.Sleep(1 + time.Duration(r.Int64N(int64(longest))))
}

func (s *schedule) unlocked(fn func()) {
	s.changed.Broadcast()
	s.mu.Unlock()
	defer s.mu.Lock()
	fn()
}

func (s *schedule) until(ready func() bool) {
	for s.changed.Broadcast(); !ready(); {
		s.changed.Wait()
	}
}

// locked runs fn as kernel code.
func (s *schedule) locked(fn func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.changed.Broadcast()
	fn()
}

func (k *modelKernel) trace(t *thread, what ...any) {
	k.steps = append(k.steps, []any{
		time.Now().Nanosecond() / 1000, "thread", cmp.Or(t, &thread{}).number, "i_size", k.size, "version", k.version,
		"size", len(k.file.data()), "lease", k.file.lease, what,
	})
}

func (k *modelKernel) preempt(t *thread) {
	t.activity = running
	k.unlocked(func() { k.delay(t.number) })
}

func (k *modelKernel) dawdle(t *thread) {
	for range 40 {
		k.preempt(t)
	}
}

// sleep waits for a condition, which must still hold when the thread gets to run.
func (k *modelKernel) sleep(t *thread, how procfs.Activity, ready func() bool) {
	for !ready() {
		t.activity = how
		k.until(ready)
		k.preempt(t)
	}
}

// send queues a request. done runs in the mount's write(2) of the reply.
func (k *modelKernel) send(t *thread, handler func(*Request), done func()) {
	k.requests += 2
	header := &fuse.InHeader{Unique: k.requests, Caller: fuse.Caller{Pid: t.id}}
	go func() {
		k.delay(uint32(header.Unique))
		k.locked(func() { k.inFlight[header.Unique] = true })
		r := k.tracker.Begin(context.Background(), header)
		handler(&r)
		r.End()
		k.delay(uint32(header.Unique))
		k.locked(func() {
			done()
			delete(k.inFlight, header.Unique)
		})
	}()
}

// call is fuse_simple_request.
func (k *modelKernel) call(t *thread, handler func(*Request)) {
	replied := false
	k.send(t, handler, func() { replied, t.activity = true, running })
	k.sleep(t, asleep, func() bool { return replied })
}

// lockPage is __filemap_get_folio. It returns nil if there is no page and create is false.
func (k *modelKernel) lockPage(t *thread, off uint64, create bool) *page {
	k.sleep(t, onPage, func() bool { return k.pages[off] == nil || !k.pages[off].locked })
	if k.pages[off] == nil && create {
		k.pages[off] = &page{data: make([]byte, kernelPage)}
	}
	if k.pages[off] != nil {
		k.pages[off].locked = true
	}
	return k.pages[off]
}

// invalidate is invalidate_inode_pages2_range.
func (k *modelKernel) invalidate(t *thread, start, end uint64) {
	for off, p := range k.pages {
		p.mapped = p.mapped && (off < pageStart(start) || off >= end)
	}
	for off := pageStart(start); off < min(end, k.maxSize); off += uint64(kernelPage) {
		if p := k.lockPage(t, off, false); p != nil {
			k.sleep(t, onPage, func() bool { return !p.writeBack })
			p.mapped = false
			k.launder(t, off, p)
			p.locked = false
			delete(k.pages, off)
			k.trace(t, "drop", off)
			k.preempt(t)
		}
	}
}

// launder is fuse_launder_folio.
func (k *modelKernel) launder(t *thread, off uint64, p *page) {
	k.beginWriteBack(t, off, p)
	k.sleep(t, onPage, func() bool { return !p.writeBack })
}

// beginWriteBack is fuse_writepage_locked.
func (k *modelKernel) beginWriteBack(t *thread, off uint64, p *page) {
	if !p.dirty {
		return
	}
	if size := k.size; size < off+uint64(kernelPage) && k.zeroesOnWriteBack && !k.writing.overlaps(&span{0, off, off + uint64(kernelPage)}) { // iomap_writeback_handle_eof
		clear(p.data[max(size, off)-off:])
		if k.preempt(t); k.lateWriters {
			k.dawdle(t)
		}
	}
	k.sleep(t, onPage, func() bool { return !k.noWrite })
	data, h := slices.Clone(p.data[:min(uint64(kernelPage), k.size-off)]), k.backHandle
	p.dirty, p.writeBack = false, true
	k.trace(t, "write back", off, data[:headerSize])
	k.writeBacks++
	k.send(&thread{}, func(r *Request) {
		r.Deferred = func() { k.locked(func() { k.file.fail("the deferred write-back at %d fails", off) }) }
		if err := k.serveWrite(r, h, off, data, fuse.WRITE_CACHE); err != nil {
			k.locked(func() { k.file.fail("write-back at %d: %v", off, err) })
		}
	}, func() { p.writeBack, k.writeBacks = false, k.writeBacks-1 })
}

// sync is fuse_fsync, for a range.
func (k *modelKernel) sync(t *thread, h *Handle, start, end uint64) {
	var writing []*page
	for off := pageStart(start); off < end; off += uint64(kernelPage) {
		if p := k.lockPage(t, off, false); p != nil {
			k.sleep(t, onPage, func() bool { return !p.writeBack })
			k.beginWriteBack(t, off, p)
			p.locked, writing = false, append(writing, p)
		}
	}
	for _, p := range writing {
		k.sleep(t, onPage, func() bool { return !p.writeBack })
	}
	k.call(t, func(r *Request) {
		k.tracker.AwaitDeferred(r, modelNode)
		k.file.check(k.tracker.DeferredError(h))
	})
}

// cut is truncate_pagecache.
func (k *modelKernel) cut(t *thread, size uint64) {
	if k.lateCuts {
		k.dawdle(t)
	} else {
		k.preempt(t)
	}
	for off := pageStart(size); off < k.maxSize; off += uint64(kernelPage) {
		if p := k.lockPage(t, off, false); p != nil {
			if p.locked = false; off < size {
				k.trace(t, "zero from", size)
				clear(p.data[size-off:])
			} else {
				delete(k.pages, off)
			}
		}
	}
	k.preempt(t)
	k.invalidate(t, 0, k.maxSize)
}

// getattr is fuse_update_get_attr and fuse_change_attributes. It returns what stat(2) shows, which
// has no handle.
func (k *modelKernel) getattr(t *thread, h *Handle) (size, mtime uint64) {
	if time.Now().Before(k.attrsUntil) {
		return k.size, k.mtime
	}
	return k.askForAttrs(t, h, func(r *Request, attr *client.Attr) (time.Duration, bool) {
		k.file.check(k.tracker.ApplyByProxy(r, attr))
		return k.tracker.ReplyAttr(r, attr), true
	})
}

// askForAttrs is fuse_do_getattr. reply returns the timeout, and false for an error.
func (k *modelKernel) askForAttrs(t *thread, h *Handle, reply func(*Request, *client.Attr) (time.Duration, bool)) (size, mtime uint64) {
	var attr client.Attr
	var ttl time.Duration
	version, ok := k.version, false
	k.preempt(t)
	k.call(t, func(r *Request) {
		if h != nil {
			defer k.tracker.QuerySize(r, h)()
		}
		attr, _ = k.file.GetAttr(r, modelNode)
		ttl, ok = reply(r, &attr)
		k.file.check(r.SizeError)
	})
	k.trace(t, "GETATTR of version", version, "gives", attr.Size, ttl)
	if ok && k.version == version && !k.sizeUnstable {
		k.apply(t, attr, ttl, true)
	}
	return attr.Size, uint64(attr.Mtime.Unix())
}

// apply is fuse_change_attributes. That of a SETATTR keeps the pages if only the time has changed.
func (k *modelKernel) apply(t *thread, attr client.Attr, ttl time.Duration, comparesTimes bool) {
	oldSize, oldTime := k.size, k.mtime
	k.version++
	k.size, k.mtime, k.mode, k.attrsUntil, k.noSec = attr.Size, uint64(attr.Mtime.Unix()), attr.Mode, time.Now().Add(ttl), false
	if oldSize != attr.Size {
		k.cut(t, attr.Size)
	} else if oldTime != k.mtime && comparesTimes {
		k.invalidate(t, 0, k.maxSize)
	}
}

// fill returns the handler of a READ for locked pages, and fuse_readpages_end with fuse_short_read.
func (k *modelKernel) fill(h *Handle, off uint64, pages ...*page) (handler func(*Request), done func()) {
	version, buf := k.version, make([]byte, len(pages)*kernelPage)
	k.trace(nil, "READ", off, len(buf))
	var n int
	var err error
	return func(r *Request) {
			n, err = k.tracker.Read(r, h, readIn(modelNode, off, uint32(len(buf)), r.Number), buf)
		},
		func() {
			k.trace(nil, "READ of version", version, "ends at", off+uint64(n), err)
			clear(buf[n:])
			for i, p := range pages {
				if p.locked, p.uptodate = false, err == nil; p.uptodate {
					copy(p.data, buf[i*kernelPage:])
				}
			}
			if err != nil || n == len(buf) {
				return
			}
			if end := off + uint64(n); end < k.size && k.version == version && !k.sizeUnstable {
				k.size, k.version = end, k.version+1
			}
		}
}

// getPage is filemap_get_pages, or filemap_fault: one attempt by read-ahead if there is no page, and
// one synchronous attempt if it is not up to date.
func (k *modelKernel) getPage(t *thread, h *Handle, off uint64) (*page, error) {
	for k.pages[off] == nil || !k.pages[off].uptodate {
		p := k.pages[off]
		switch {
		case p == nil:
			pages := []*page{k.lockPage(t, off, true)}
			for next := off + uint64(kernelPage); next < k.size && k.pages[next] == nil && len(pages) < readAhead; next += uint64(kernelPage) {
				pages = append(pages, k.lockPage(t, next, true))
			}
			handler, done := k.fill(h, off, pages...)
			k.send(t, handler, done)
		case p.locked:
			k.sleep(t, onPage, func() bool { return !p.locked })
		default:
			p.locked = true
			handler, done := k.fill(h, off, p)
			k.call(t, handler)
			if done(); !p.uptodate {
				return nil, unix.EINTR
			}
		}
	}
	return k.pages[off], nil
}

// read is fuse_file_read_iter or filemap_splice_read. After some bytes, it would return their count in
// place of the error.
func (k *modelKernel) read(t *thread, h *Handle, off uint64, size int) (data []byte, err error) {
	defer func() { t.reads = false }()
	if t.maps, t.reads = false, true; h.bypasses && !t.splices {
		in, n := readIn(modelNode, off, uint32(size), 0), 0
		in.ReadFlags, data = fuse.READ_LOCKOWNER, make([]byte, size)
		k.call(t, func(r *Request) { n, _ = k.tracker.Read(r, h, in, data) })
		return data[:n], nil
	}
	if !t.splices {
		k.getattr(t, h)
	}
	for k.preempt(t); len(data) < size && off < k.size; {
		p, err := k.getPage(t, h, pageStart(off))
		if err != nil {
			return data, err
		}
		if next := k.pages[pageStart(off)+uint64(kernelPage)]; next != nil && !next.uptodate && off+uint64(size-len(data)) > pageStart(off)+uint64(kernelPage) {
			k.sleep(t, onPage, func() bool { return !next.locked }) // it is the last of the batch
		}
		if k.preempt(t); off >= k.size {
			break
		}
		rest := p.data[off-pageStart(off):]
		n := min(len(rest), size-len(data), int(k.size-off))
		if data, off = append(data, rest[:n]...), off+uint64(n); n < len(rest) {
			break
		}
	}
	return data, nil
}

func (k *modelKernel) serveWrite(r *Request, h *Handle, off uint64, data []byte, flags uint32) error {
	in, prepare := writeIn(modelNode, off, r.Number), func() error { return nil }
	if in.WriteFlags, in.Flags = flags, h.flags; flags != fuse.WRITE_CACHE {
		k.tracker.HoldsLock(r, modelNode)
		prepare = k.checkAppendOffset
	}
	_, err := k.tracker.Write(r, h, in, data, prepare, func() error { return nil })
	return err
}

// checkAppendOffset fails if the mount would not recognize RWF_APPEND in the write that has the inode's lock.
func (k *modelKernel) checkAppendOffset() error {
	var off uint64
	k.locked(func() { off = k.appendAt })
	if at := k.tracker.CheckOffset(modelNode, off); !at.Possible {
		k.locked(func() { k.file.fail("an append at %d would overwrite what is there: %+v", off, at) })
	}
	return nil
}

func (k *modelKernel) lockInode(t *thread) (unlock func()) {
	k.sleep(t, procfs.Blocked, func() bool { return !k.inodeLocked })
	k.inodeLocked, t.locks = true, true
	return func() { k.inodeLocked, t.locks = false, false }
}

// seekEnd is fuse_file_llseek.
func (k *modelKernel) seekEnd(t *thread, h *Handle) {
	defer k.lockInode(t)()
	t.outsideRead = true
	k.getattr(t, h)
	t.outsideRead = false
}

// write is fuse_file_write_iter.
func (k *modelKernel) write(t *thread, h *Handle, off uint64, data []byte) (n int, err error) {
	defer k.lockInode(t)()
	if k.appendAt = k.size; h.flags&unix.O_APPEND != 0 {
		off = k.size
	}
	if end := off + uint64(len(data)); h.bypasses {
		k.invalidate(t, off, end)
		k.call(t, func(r *Request) {
			r.Discards = t.discarded
			err = k.serveWrite(r, h, off, data, fuse.WRITE_LOCKOWNER)
		})
		if err == nil {
			n = len(data)
			if k.invalidate(t, off, end); k.lateWriters {
				k.dawdle(t)
			}
		}
	} else {
		n, err = k.writePages(t, h, off, data)
	}
	k.trace(t, "wrote", off, n, err)
	if n > 0 { // fuse_write_update_attr
		k.size = max(k.size, off+uint64(n))
	}
	k.version, k.attrsUntil, k.sizeUnstable, k.writing = k.version+1, time.Time{}, false, span{}
	return n, err
}

// writePages is file_remove_privs and fuse_perform_write. It makes one request, so it may be short.
func (k *modelKernel) writePages(t *thread, h *Handle, off uint64, data []byte) (n int, err error) {
	if !k.noSec {
		k.call(t, func(r *Request) { k.tracker.BeforeBufferedWrite(r, modelNode) })
		k.noSec = true
	}
	k.preempt(t)
	k.zeroGap(t, k.size, off)
	k.sizeUnstable, k.writing = off+uint64(len(data)) > k.size, spanOf(0, off, len(data))
	var pages []*page
	var parts [][]byte
	keepsLock := false
	for n < len(data) && !keepsLock {
		at := off + uint64(n)
		p := k.lockPage(t, pageStart(at), true)
		k.sleep(t, onPage, func() bool { return !p.writeBack })
		copied := copy(p.data[at-pageStart(at):], data[n:])
		pages, parts, n = append(pages, p), append(parts, p.data[at-pageStart(at):][:copied]), n+copied
		p.uptodate = p.uptodate || copied == kernelPage
		keepsLock = !p.uptodate
		p.locked = keepsLock
	}
	k.call(t, func(r *Request) {
		k.locked(func() { data = slices.Concat(parts...) }) // the mount reads the request
		err = k.serveWrite(r, h, off, data, 0)
	})
	for _, p := range pages {
		p.uptodate = p.uptodate && (err == nil || p.dirty)
	}
	if keepsLock {
		pages[len(pages)-1].locked = false
	}
	return either(err == nil, n, 0), err
}

// zeroGap is truncate_pagecache_range, which a change beyond the size calls.
func (k *modelKernel) zeroGap(t *thread, from, to uint64) {
	for off := pageStart(from); from < to && off < to; off += uint64(kernelPage) {
		k.preempt(t)
		if p := k.lockPage(t, off, false); p != nil {
			k.trace(t, "zero the gap", from, to)
			if p.locked = false; from <= off && off+uint64(kernelPage) <= to {
				delete(k.pages, off)
			} else {
				clear(p.data[max(from, off)-off : min(to-off, uint64(kernelPage))])
			}
		}
	}
}

// truncate is fuse_do_setattr.
func (k *modelKernel) truncate(t *thread, size uint64) (err error) {
	defer k.lockInode(t)()
	k.noWrite = true
	k.sleep(t, procfs.Blocked, func() bool { return k.writeBacks == 0 })
	k.sizeUnstable = true
	var attr client.Attr
	k.call(t, func(r *Request) {
		k.tracker.HoldsLock(r, modelNode)
		if err = k.tracker.AwaitCuts(r, modelNode, size); err != nil {
			return
		}
		defer k.tracker.BeginTruncate(r, modelNode, size)()
		attr = k.file.truncate(size)
		k.tracker.ReplySetAttr(r, &attr, true)
	})
	if k.trace(t, "truncated", err); err != nil {
		k.noWrite, k.sizeUnstable = false, false
		return err
	}
	old := k.size
	k.version++
	k.size, k.mtime, k.attrsUntil, k.noSec, k.noWrite = size, attr.Change, time.Time{}, false, false
	if old != size {
		k.zeroGap(t, old, size)
		k.cut(t, size)
	}
	k.sizeUnstable = false
	return nil
}

// changeUnderLock is fuse_do_setattr without a size, or fuse_link. reply returns false for an error.
func (k *modelKernel) changeUnderLock(t *thread, links bool, reply func(*Request, *client.Attr) bool) {
	defer k.lockInode(t)()
	t.outsideRead = true
	var attr client.Attr
	ok := false
	k.call(t, func(r *Request) {
		k.tracker.HoldsLock(r, modelNode)
		attr, _ = k.file.GetAttr(r, modelNode)
		ok = reply(r, &attr)
	})
	if k.trace(t, "SETATTR or LINK gives", attr.Size, ok); ok {
		k.apply(t, attr, 0, links)
	}
	t.outsideRead = false
}

// fault is filemap_fault. It maps the page at an offset.
func (k *modelKernel) fault(t *thread, h *Handle, off uint64) (*page, error) {
	t.outsideRead, t.maps = true, true
	defer func() { t.outsideRead = false }()
	for {
		p, err := k.getPage(t, h, pageStart(off))
		if err != nil {
			return nil, err
		}
		k.sleep(t, onPage, func() bool { return !p.locked })
		if k.pages[pageStart(off)] == p && p.uptodate {
			p.mapped = true
			return p, nil
		}
	}
}

// load reads a byte from a mapping.
func (k *modelKernel) load(t *thread, h *Handle, off uint64) (value byte, err error) {
	p := k.pages[pageStart(off)]
	if p == nil || !p.mapped {
		if p, err = k.fault(t, h, off); err != nil {
			return 0, err
		}
	}
	return p.data[off-pageStart(off)], nil
}

// store is a write fault and a store. fuse_page_mkwrite keeps the page locked while it waits for a
// write-back.
func (k *modelKernel) store(t *thread, h *Handle, off uint64, value byte) error {
	p, err := k.fault(t, h, off)
	if err != nil {
		return err
	}
	p.locked = true
	k.sleep(t, onPage, func() bool { return !p.writeBack })
	k.trace(t, "store", off, value)
	p.data[off-pageStart(off)], p.dirty, p.mapped, p.locked = value, true, true, false
	return nil
}

// notification runs fn on the calling thread of the mount.
func (k *modelKernel) notification(fn func(t *thread)) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	id := procfs.OwnThread()
	k.locked(func() {
		t := k.newThread()
		k.threads[id] = t
		defer delete(k.threads, id)
		k.preempt(t)
		fn(t)
	})
}

// InodeNotify is fuse_reverse_inval_inode.
func (k *modelKernel) InodeNotify(_ uint64, off, length int64) fuse.Status {
	k.notification(func(t *thread) {
		k.trace(t, "invalidate", off, length)
		k.version, k.attrsUntil = k.version+1, time.Time{}
		if off >= 0 {
			k.preempt(t)
			k.invalidate(t, uint64(off), uint64(off)+cmp.Or(uint64(length), k.maxSize))
		}
	})
	return fuse.OK
}

// ExtendInode is fuse_notify_store from unreadable memory.
func (k *modelKernel) ExtendInode(_, size uint64) {
	k.notification(func(t *thread) {
		k.trace(t, "extend", size)
		if size > k.size {
			k.size, k.version, k.attrsUntil = size, k.version+1, time.Time{}
		}
		k.preempt(t)
		k.lockPage(t, pageStart(size-1), true).locked = false
	})
}

// ExpireEntry is fuse_reverse_inval_entry.
func (k *modelKernel) ExpireEntry(uint64, string) bool {
	if !k.weakExpiry {
		k.notification(func(t *thread) { k.lockInode(t)() })
	}
	return false
}

func (*modelKernel) ForgetEntry(uint64, string)      {}
func (*modelKernel) WillBlock(uint64)                {}
func (*modelKernel) TakeBuffer(uint64) *client.Piece { return nil }
