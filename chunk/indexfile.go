package chunk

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

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// indexFile maintains the index of one data directory (indexformat.go). Its rule: an entry is
// durably revoked, or the whole file durably removed, before the chunk's footer changes or another
// file takes the chunk's name. Any failure to write the index removes it.
type indexFile struct {
	folder *folder
	loaded loadedIndex // from load until the scan

	obsolete   atomic.Bool // a file may exist that is no longer maintained
	incomplete atomic.Bool // entries were discarded that replicas still count on

	writing chan struct{} // a lock, held across I/O; protects file and header
	file    disk.File     // nil: there is no index
	header  indexHeader   // as on disk, if there is a file

	mu       sync.Mutex // a leaf; protects all below
	buffered []byte     // records for the next commit
	commits  uint64     // begun
	// revoking holds the revocations that are not durable yet, with the commit that takes each.
	revoking map[proto.ChunkID]uint64
	backlog  map[*replica]struct{} // replicas that wait for an entry; see indexing.go
}

func newIndexFile(f *folder) *indexFile {
	return &indexFile{folder: f, writing: make(chan struct{}, 1), revoking: map[proto.ChunkID]uint64{}}
}

func (x *indexFile) path() string { return filepath.Join(x.folder.path, indexName) }

func (x *indexFile) lock()   { x.writing <- struct{}{} }
func (x *indexFile) unlock() { <-x.writing }

// loadedIndex is what a start found in the index.
type loadedIndex struct {
	log     *indexLog
	stopped time.Time // when the index was last written, if that was at a clean stop
}

// load must precede the start's change of the superblock. An unusable index yields no entries; the
// only error is a shortage of descriptors or memory.
func (x *indexFile) load() error {
	f := x.folder
	x.header = indexHeader{folder: f.sb.Folder, incarnations: [2]uint64{f.sb.Incarnation, f.sb.Incarnation}}
	loaded, err := x.read()
	if err == nil || disk.IsExhausted(err) {
		x.loaded = loaded
		return err
	}
	if !errors.Is(err, fs.ErrNotExist) {
		f.log.Warn("rebuilding the index from the chunk files", "reason", err)
		x.obsolete.Store(true)
		_ = x.commit() // await insists on the removal
	}
	x.loaded = loadedIndex{log: new(indexLog)}
	return nil
}

func (x *indexFile) read() (loaded loadedIndex, err error) {
	f := x.folder
	file, err := f.openFile(x.path(), os.O_RDWR)
	if err != nil {
		return loaded, err
	}
	x.file = file
	defer func() {
		if err != nil {
			x.close()
		}
	}()
	info, err := f.fs.Stat(x.path())
	if err != nil {
		return loaded, err
	}
	h, err := readIndexHeader(x.file, info.Size())
	if err != nil {
		return loaded, err
	}
	switch birth, err := disk.Birth(f.fs, x.path()); {
	case err != nil:
		return loaded, err
	case h.folder != f.sb.Folder:
		return loaded, errors.New("it belongs to another data directory")
	case h.birth != birth || f.outdated.Load():
		return loaded, errors.New("it is a copy")
	case !slices.Contains(h.incarnations[:], f.sb.Incarnation) || f.sb.Clean && !h.closed:
		return loaded, errors.New("the data directory was used without it")
	}
	if loaded.log, err = readIndexLog(x.file, h, f.sb.ChunkSize); err != nil {
		return loaded, err
	}
	if f.sb.Clean {
		loaded.stopped = info.ModTime()
	}
	x.header = h
	return loaded, nil
}

// add buffers an entry. Needs the replica's mu, which orders the records of a chunk.
func (x *indexFile) add(entry indexRecord) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.buffered = entry.appendTo(x.buffered)
}

// revoke buffers the revocation of an entry; await makes it durable.
func (x *indexFile) revoke(id proto.ChunkID) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.buffered = indexRecord{id: id}.appendTo(x.buffered)
	x.revoking[id] = x.commits + 1
}

func (x *indexFile) revokeAll(entries map[proto.ChunkID]indexRecord) {
	for id := range entries {
		x.revoke(id)
	}
}

func (x *indexFile) isRevoking(id proto.ChunkID) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.revoking[id] != 0 || x.obsolete.Load()
}

// await returns nil once no start can find a revoked entry of the chunk. Callers that queue
// together share one sync.
func (x *indexFile) await(id proto.ChunkID) error {
	if !x.isRevoking(id) {
		return nil
	}
	x.lock()
	defer x.unlock()
	if !x.isRevoking(id) {
		return nil
	}
	if err := x.commit(); err != nil {
		return x.folder.failed("remove", x.path(), err)
	}
	return nil
}

// flush commits what is buffered. A failure is left to await.
func (x *indexFile) flush() {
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
// left to await.
func (x *indexFile) follow(saved, next uint64, clean bool) {
	x.lock()
	defer x.unlock()
	if both := [2]uint64{saved, next}; x.header.incarnations != both || x.header.closed != clean {
		x.header.incarnations, x.header.closed = both, clean
		_ = x.commit()
	}
}

// commit makes the buffered records and the header durable, or else removes the index. It takes a
// single sync: if only the header survives a power loss, the checksum fails. Needs writing.
func (x *indexFile) commit() error {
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
	if f := x.folder; x.obsolete.Load() {
		if err := f.remove(x.path()); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if err := f.withDescriptor(func() error { return f.fs.SyncDir(f.path) }); err != nil {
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

func appendDurably(file disk.File, h *indexHeader, records []byte) error {
	if err := h.append(file, records); err != nil {
		return err
	}
	if _, err := file.WriteAt(h.encode(), 0); err != nil {
		return err
	}
	return file.Sync()
}

// abandon stops maintaining the file; the next commit removes it. Needs writing.
func (x *indexFile) abandon(reason error) {
	x.folder.log.Warn("discarding the index; it will be rebuilt from the chunk files", "reason", reason)
	x.close()
	x.obsolete.Store(true)
	x.incomplete.Store(true)
}

// discard removes an index that has proved wrong. A failure is left to await.
func (x *indexFile) discard(reason error) {
	x.lock()
	defer x.unlock()
	if x.file != nil {
		x.abandon(reason)
		_ = x.commit()
	}
}

// close needs writing, or that nobody else has the directory.
func (x *indexFile) close() {
	if x.file != nil {
		_ = x.file.Close() // every write was synced, or has failed
		x.file = nil
	}
}

// current returns the file, which may be nil or be closed at any time, and its header.
func (x *indexFile) current() (disk.File, indexHeader) {
	x.lock()
	defer x.unlock()
	return x.file, x.header
}

// rewrite creates the index, or replaces it by one without superseded records. Commits go on
// during most of the work. Calls must not overlap.
func (x *indexFile) rewrite(chunkSize int64) (err error) {
	f, temporary := x.folder, x.path()+".tmp"
	old, before := x.current()
	file, err := f.openFile(temporary, os.O_RDWR|os.O_CREATE|os.O_TRUNC)
	if err != nil {
		return err
	}
	defer func() {
		if file != nil {
			_, _ = file.Close(), f.remove(temporary) // the next rewrite truncates what is left
		}
	}()
	var h indexHeader
	if h.birth, err = disk.Birth(f.fs, temporary); err != nil {
		return err
	}
	if old != nil {
		log, err := readIndexLog(old, before, chunkSize)
		if err != nil {
			x.discard(err)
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
		if crc32.Update(before.sum, castagnoli, tail) != x.header.sum {
			return damaged("checksum mismatch")
		}
	}
	h.folder, h.incarnations = x.header.folder, x.header.incarnations
	if err := appendDurably(file, &h, tail); err != nil {
		return err
	}
	if err = f.fs.Rename(temporary, x.path()); err == nil {
		err = f.withDescriptor(func() error { return f.fs.SyncDir(f.path) })
	}
	if err != nil { // either file may have the name after a crash
		x.abandon(err)
		return err
	}
	x.close()
	x.file, x.header, file = file, h, nil
	return nil
}

func copyEntries(file disk.File, h *indexHeader, log *indexLog) error {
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
