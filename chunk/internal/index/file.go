package index

import (
	"errors"
	"hash/crc32"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// File is the index of one data directory. Its methods are safe for concurrent use unless they
// say otherwise.
type File struct {
	dir    *datadir.Dir
	loaded snapshot // from Load until EndScan

	obsolete   atomic.Bool // a file may exist that is no longer maintained
	incomplete atomic.Bool // entries were discarded that replicas still count on

	writing chan struct{} // a lock, held across I/O; protects file and header
	file    disk.File     // nil: there is no index
	header  header        // as on disk, if there is a file

	mu       sync.Mutex // a leaf; protects all below
	buffered []byte     // records for the next commit
	commits  uint64     // begun
	// revoking holds the revocations that are not durable yet, with the commit that takes each.
	revoking map[proto.ChunkID]uint64
}

// New returns the index of a directory, and has it follow the directory's superblock. Load
// reads it.
func New(d *datadir.Dir) *File {
	x := &File{dir: d, writing: make(chan struct{}, 1), revoking: map[proto.ChunkID]uint64{}}
	d.OnIncarnationChange(x.follow)
	return x
}

func (x *File) path() string { return filepath.Join(x.dir.Path(), datadir.IndexName) }

func (x *File) lock() { x.writing <- struct{}{} }

func (x *File) unlock() { <-x.writing }

// snapshot is what a start found in the index.
type snapshot struct {
	log     *recordLog
	stopped time.Time // when the index was last written, if that was at a clean stop
}

// Load must precede the start's change of the superblock. An unusable index yields no entries; the
// only error is a shortage of descriptors or memory.
func (x *File) Load() error {
	d, sb := x.dir, x.dir.Superblock()
	x.header = header{dir: sb.Dir, incarnations: [2]uint64{sb.Incarnation, sb.Incarnation}}
	loaded, err := x.read()
	if err == nil || disk.IsExhausted(err) {
		x.loaded = loaded
		return err
	}
	if !errors.Is(err, fs.ErrNotExist) {
		d.Log().Warn("rebuilding the index from the chunk files", "reason", err)
		x.obsolete.Store(true)
		_ = x.commit() // Await insists on the removal
	}
	x.loaded = snapshot{log: new(recordLog)}
	return nil
}

func (x *File) read() (loaded snapshot, err error) {
	d, sb := x.dir, x.dir.Superblock()
	file, err := d.OpenFile(x.path(), os.O_RDWR)
	if err != nil {
		return loaded, err
	}
	x.file = file
	defer func() {
		if err != nil {
			x.closeFile()
		}
	}()
	info, err := d.FS().Stat(x.path())
	if err != nil {
		return loaded, err
	}
	h, err := readHeader(x.file, info.Size())
	if err != nil {
		return loaded, err
	}
	switch birth, err := disk.Birth(d.FS(), x.path()); {
	case err != nil:
		return loaded, err
	case h.dir != sb.Dir:
		return loaded, errors.New("it belongs to another data directory")
	case h.birth != birth || d.Outdated():
		return loaded, errors.New("it is a copy")
	case !slices.Contains(h.incarnations[:], sb.Incarnation) || sb.Clean && !h.closed:
		return loaded, errors.New("the data directory was used without it")
	}
	if loaded.log, err = readLog(x.file, h, sb.ChunkSize, d.SubdirOf); err != nil {
		return loaded, err
	}
	if sb.Clean {
		loaded.stopped = info.ModTime()
	}
	x.header = h
	return loaded, nil
}

// Add buffers an entry. The caller holds the replica's lock, which orders the records of a chunk.
func (x *File) Add(entry Record) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.buffered = entry.appendTo(x.buffered)
}

// Revoke buffers the revocation of an entry; Await makes it durable.
func (x *File) Revoke(id proto.ChunkID) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.buffered = Record{Id: id}.appendTo(x.buffered)
	x.revoking[id] = x.commits + 1
}

// RevokeAll revokes each of the entries.
func (x *File) RevokeAll(entries map[proto.ChunkID]Record) {
	for id := range entries {
		x.Revoke(id)
	}
}

func (x *File) isRevoking(id proto.ChunkID) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.revoking[id] != 0 || x.obsolete.Load()
}

// Await returns nil once no start can find a revoked entry of the chunk. Callers that queue
// together share one sync.
func (x *File) Await(id proto.ChunkID) error {
	if !x.isRevoking(id) {
		return nil
	}
	x.lock()
	defer x.unlock()
	if !x.isRevoking(id) {
		return nil
	}
	if err := x.commit(); err != nil {
		return x.dir.Failed("remove", x.path(), err)
	}
	return nil
}

// Flush commits what is buffered. A failure is left to Await.
func (x *File) Flush() {
	x.lock()
	defer x.unlock()
	x.mu.Lock()
	needed := len(x.buffered) > 0
	x.mu.Unlock()
	if needed {
		_ = x.commit()
	}
}

// follow precedes each change of the superblock's incarnation, and a clean stop. A program that
// ignores the index changes the incarnation without it, and so invalidates the index. A failure is
// left to Await.
func (x *File) follow(saved, next uint64, clean bool) {
	x.lock()
	defer x.unlock()
	if both := [2]uint64{saved, next}; x.header.incarnations != both || x.header.closed != clean {
		x.header.incarnations, x.header.closed = both, clean
		_ = x.commit()
	}
}

// commit makes the buffered records and the header durable, or else removes the index. It takes a
// single sync: if only the header survives a power loss, the checksum fails. Needs writing.
func (x *File) commit() error {
	x.mu.Lock()
	records := x.buffered
	x.buffered = nil
	x.commits++
	number := x.commits
	x.mu.Unlock()
	if x.file != nil {
		if err := appendDurably(x.file, &x.header, records); err != nil {
			x.abandon(err)
		}
	}
	if d := x.dir; x.obsolete.Load() {
		if err := d.Remove(x.path()); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if err := d.SyncRoot(); err != nil {
			return err
		}
		x.obsolete.Store(false)
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	left := map[proto.ChunkID]uint64{} // a new map, because a map never shrinks
	for id, commit := range x.revoking {
		if commit > number {
			left[id] = commit
		}
	}
	x.revoking = left
	return nil
}

func appendDurably(file disk.File, h *header, records []byte) error {
	if err := h.append(file, records); err != nil {
		return err
	}
	// With the last block filled, most commits leave the size alone and need no journal commit.
	if _, err := file.WriteAt(chunkfile.ZeroBlock[h.end()%chunkfile.BlockSize:], h.end()); err != nil {
		return err
	}
	if _, err := file.WriteAt(h.encode(), 0); err != nil {
		return err
	}
	return file.Sync()
}

// abandon stops maintaining the file; the next commit removes it. Needs writing.
func (x *File) abandon(reason error) {
	x.dir.Log().Warn("discarding the index; it will be rebuilt from the chunk files", "reason", reason)
	x.closeFile()
	x.obsolete.Store(true)
	x.incomplete.Store(true)
}

// Discard removes an index that has proved wrong. A failure is left to Await.
func (x *File) Discard(reason error) {
	x.lock()
	defer x.unlock()
	if x.file != nil {
		x.abandon(reason)
		_ = x.commit()
	}
}

// closeFile closes the file. Needs writing, or exclusive use of the directory.
func (x *File) closeFile() {
	if x.file != nil {
		_ = x.file.Close() // every write was synced, or has failed
		x.file = nil
	}
}

// current returns the file, which may be nil or be closed at any time, and its header.
func (x *File) current() (disk.File, header) {
	x.lock()
	defer x.unlock()
	return x.file, x.header
}

// Rewrite creates the index, or replaces it by one without superseded records. Commits go on
// during most of the work. Calls must not overlap.
func (x *File) Rewrite(chunkSize int64) (err error) {
	d, temporary := x.dir, x.path()+".tmp"
	old, before := x.current()
	file, err := d.OpenFile(temporary, os.O_RDWR|os.O_CREATE|os.O_TRUNC)
	if err != nil {
		return err
	}
	defer func() {
		if file != nil {
			_, _ = file.Close(), d.Remove(temporary) // the next rewrite truncates what is left
		}
	}()
	var h header
	if h.birth, err = disk.Birth(d.FS(), temporary); err != nil {
		return err
	}
	if old != nil {
		log, err := readLog(old, before, chunkSize, d.SubdirOf)
		if err != nil {
			x.Discard(err)
			return err
		}
		if err := copyEntries(file, &h, log); err != nil {
			return err
		}
	}

	x.lock()
	defer x.unlock()
	if err := x.commit(); err != nil || x.file != old {
		return errors.Join(err, errors.New("the index was discarded meanwhile"))
	}
	var tail []byte
	if old != nil {
		tail = make([]byte, x.header.end()-before.end())
		if n, err := old.ReadAt(tail, before.end()); n < len(tail) {
			return err
		}
		if crc32.Update(before.sum, chunkfile.Castagnoli, tail) != x.header.sum {
			return chunkfile.Damaged("checksum mismatch")
		}
	}
	h.dir, h.incarnations = x.header.dir, x.header.incarnations
	if err := appendDurably(file, &h, tail); err != nil {
		return err
	}
	if err = d.FS().Rename(temporary, x.path()); err == nil {
		err = d.SyncRoot()
	}
	if err != nil { // either file may have the name after a crash
		x.abandon(err)
		return err
	}
	x.closeFile()
	x.file, x.header, file = file, h, nil
	return nil
}

func copyEntries(file disk.File, h *header, log *recordLog) error {
	var records []byte
	for subdirectory := range len(log) {
		entries := log.take(uint8(subdirectory))
		records = records[:0]
		for _, id := range slices.Sorted(maps.Keys(entries)) {
			records = entries[id].appendTo(records)
		}
		if err := h.append(file, records); err != nil {
			return err
		}
	}
	return file.Sync()
}

// Entries removes a subdirectory's entries from what Load found, and returns those that are usable.
// If its names have changed since a clean stop, an operator may have replaced files in it.
func (x *File) Entries(bucket int) map[proto.ChunkID]Record {
	entries := x.loaded.log.take(uint8(bucket))
	if len(entries) == 0 || x.loaded.stopped.IsZero() {
		return entries
	}
	d := x.dir
	if info, err := d.FS().Stat(d.SubdirPath(bucket)); err == nil && !info.ModTime().After(x.loaded.stopped) {
		return entries
	}
	x.RevokeAll(entries)
	return nil
}

// EndScan frees what Load found, and commits the revocations of the scan.
func (x *File) EndScan() {
	x.loaded = snapshot{}
	x.Flush()
}

// Close closes the file without committing anything.
func (x *File) Close() {
	x.lock()
	defer x.unlock()
	x.closeFile()
}

// Records returns the number of records in the file, superseded ones included, or 0 without a file.
func (x *File) Records() int64 {
	if file, h := x.current(); file != nil {
		return h.records
	}
	return 0
}

// TakeIncomplete reports whether entries that replicas count on were discarded since the last call.
func (x *File) TakeIncomplete() bool { return x.incomplete.Swap(false) }

// MarkIncomplete makes the next TakeIncomplete return true.
func (x *File) MarkIncomplete() { x.incomplete.Store(true) }

// Writable reports whether entries may be added. After a write-back error, the page cache may
// show footers that the disk does not have.
func (x *File) Writable() bool {
	d := x.dir
	return d.Responsive() == nil && d.Saved() == nil && !d.IsFull() && d.SyncfsReliable()
}

// Compact rewrites the file if it has more than limit records.
func (x *File) Compact(limit, chunkSize int64) {
	if x.Records() <= limit || !x.Writable() {
		return
	}
	if err := x.Rewrite(chunkSize); err != nil {
		x.Discard(err) // or it would grow without bound
	}
}

// FlushFooters makes sure that there is an index, and that all footers written so far are durable.
func (x *File) FlushFooters(chunkSize int64) bool {
	d := x.dir
	file, _ := x.current()
	if file == nil {
		if err := x.Rewrite(chunkSize); err != nil {
			d.Log().Warn("cannot create the index; the next start will be slow", "error", err)
		}
		if file, _ = x.current(); file == nil {
			return false
		}
	}
	// This descriptor has its own error state: a call on the lock file could hide
	// an error from the background sync.
	err := disk.Flush(file)
	if err == nil {
		err = d.FlushCache()
	}
	if now, _ := x.current(); err != nil && now == file && !datadir.IsShortage(err) {
		d.DistrustSyncfs()
		d.Log().Warn("cannot sync the filesystem; no more chunks are indexed", "error", err)
	}
	return err == nil && d.SyncfsReliable()
}
