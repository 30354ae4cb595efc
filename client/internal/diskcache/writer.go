package diskcache

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
)

// The cache shrinks to leave this much of its filesystem to others, whichever is less.
const (
	reserveShare = 20
	maxReserve   = 4 << 30
)

// maxBatch is how many ranges are written in parallel. One thread falls behind on a busy machine.
const maxBatch = 16

var errFull = errors.New("the cache disk is full")

// job is a range to be stored.
type job struct {
	segment
	blocks *pipeline.Buffer
	off    int64
	result chan error // nil unless a caller waits
	err    error
}

// writer is the goroutine that changes the directory. Only it replaces Cache.index, or adds and
// removes entries.
type writer struct {
	*Cache
	lock io.Closer // nil unless the directory is in use

	refusal error     // why it is not
	retryAt time.Time // of the next attempt
	logged  string    // the last refusal in the log
}

func (w *writer) run() {
	defer close(w.done)
	defer w.detach()
	if err := w.attach(); proto.KindOf(err) != proto.InUse { // a predecessor may be about to exit
		w.report(err)
	}
	for first := range w.queue {
		batch := []*job{first}
		for len(batch) < maxBatch && len(w.queue) > 0 {
			batch = append(batch, <-w.queue)
		}
		if w.store(batch); slices.ContainsFunc(batch, func(j *job) bool { return errors.Is(j.err, fs.ErrNotExist) }) {
			w.detach() // somebody has removed the directory
			w.store(batch)
		}
		for _, j := range batch {
			w.finish(j)
		}
	}
}

func (w *writer) finish(j *job) {
	if j.err != nil && j.err != errFull && j.err != w.refusal {
		w.failed("write", j.path(), j.err)
	}
	w.mu.Lock()
	if w.queued -= int64(cap(j.blocks.Bytes)); j.err != nil {
		w.stats.Dropped += uint64(len(j.blocks.Bytes))
	}
	w.mu.Unlock()
	if j.blocks.Release(); j.result != nil {
		j.result <- j.err
	}
}

func (w *writer) report(refusal error) {
	if refusal != nil && refusal.Error() != w.logged {
		w.logged = refusal.Error()
		w.cfg.Logger.Warn("nothing is added to the disk cache", "error", refusal)
	}
}

// attach takes the directory into use, unless it is.
func (w *writer) attach() error {
	if w.lock != nil || time.Now().Before(w.retryAt) {
		return w.refusal
	}
	err := w.lockDirectory()
	select {
	case <-w.opened:
	default:
		close(w.opened) // reads need no index
	}
	if err == nil {
		err = w.list()
	}
	if w.refusal = err; err != nil && proto.KindOf(err) != proto.InUse {
		w.detach()
		w.retryAt = time.Now().Add(bypassTime)
		w.mu.Lock()
		w.stats.Errors++
		w.mu.Unlock()
	}
	return err
}

func (w *writer) detach() {
	if w.lock == nil {
		return
	}
	w.mu.Lock()
	w.index = nil
	w.mu.Unlock()
	_ = w.lock.Close() // nothing depends on its content
	w.lock = nil
}

func (w *writer) lockDirectory() (err error) {
	err = w.cfg.FS.MkdirAll(w.root, disk.PrivateDir)
	if err == nil {
		err = checkPrivate(w.cfg.FS, w.root)
	}
	w.mu.Lock()
	w.private = err == nil
	w.mu.Unlock()
	if err == nil {
		w.lock, err = w.cfg.FS.Lock(filepath.Join(w.root, lockName))
	}
	return err
}

// checkPrivate keeps other users from reading the data, and from supplying some.
func checkPrivate(fsys disk.FS, dir string) error {
	info, err := fsys.Stat(dir)
	if err != nil {
		return err
	}
	if st, real := info.Sys().(*syscall.Stat_t); real && (int(st.Uid) != os.Geteuid() || info.Mode().Perm()&0o077 != 0) {
		return fmt.Errorf("%s must belong to user %d and have mode 700, but has user %d and mode %o", dir, os.Geteuid(), st.Uid, info.Mode().Perm())
	}
	return nil
}

// list builds the index from the files of earlier mounts, and removes those beyond the limits.
func (w *writer) list() error {
	x := newIndex(w.cfg.MaxFiles, w.cfg.Random)
	for n := range uint64(fanOut) {
		dir := filepath.Join(w.root, subdirectory(n))
		if err := w.cfg.FS.MkdirAll(dir, disk.PrivateDir); err != nil {
			return err
		}
		entries, err := w.cfg.FS.ReadDir(dir)
		if err != nil {
			return err
		}
		for _, e := range entries {
			id, ours := parsePath(subdirectory(n) + "/" + e.Name())
			if !ours || !e.Type().IsRegular() {
				continue
			}
			space := min(max(int64(disk.SpaceOf(w.cfg.FS, filepath.Join(dir, e.Name()))), blockSize), 2*segmentSize)
			if x.find(id.place) != nil || x.len() == w.cfg.MaxFiles || x.used+space > w.cfg.Size {
				w.remove(id)
			} else {
				x.put(id, space, allPieces)
			}
		}
	}
	if f, err := w.cfg.FS.OpenFile(filepath.Join(w.root, markerName), os.O_RDWR|os.O_CREATE, disk.PrivateFile); err == nil {
		_, _ = f.WriteAt([]byte(markerText), 0) // the cache works without it
		_ = f.Close()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.index = x
	return nil
}

func (w *writer) remove(files ...fileID) {
	for _, id := range files {
		if err := w.cfg.FS.Remove(filepath.Join(w.root, id.path())); err != nil && !errors.Is(err, fs.ErrNotExist) {
			w.failed("remove", id.path(), err)
		}
	}
}

// store sets each job's err. Files are removed only while none is being written, so that no write
// brings back a file that the index has dropped.
func (w *writer) store(batch []*job) {
	var bytes int64
	for _, j := range batch {
		bytes += roundUp(int64(len(j.blocks.Bytes)))
	}
	err := w.attach()
	if w.report(err); err == nil {
		err = w.keepReserve(bytes)
	}
	for _, j := range batch {
		if j.err = err; err == nil {
			w.remove(w.admit(j)...)
		}
	}
	if err != nil {
		return
	}
	syncx.Each(batch, maxBatch, func(_ int, j *job) { j.err = w.write(j) })
	full := false
	for _, j := range batch {
		if j.err != nil {
			w.discard(j.fileID)
		}
		if disk.IsFull(j.err) {
			j.err, full = errFull, true
		}
	}
	if full {
		w.shrink(2 * bytes)
	}
}

// keepReserve precedes a write. Some filesystems free space late, so the cache shrinks in steps
// rather than by all that lacks.
func (w *writer) keepReserve(bytes int64) error {
	total, free, err := w.cfg.FS.Usage(w.root)
	if reserve := min(total/reserveShare, maxReserve); err == nil && free < reserve+uint64(bytes) {
		if w.shrink(2 * bytes); free < reserve/2+uint64(bytes) {
			return errFull
		}
	}
	return err
}

// write skips a job that a later one of its batch has displaced.
func (w *writer) write(j *job) error {
	w.mu.Lock()
	displaced := !w.index.has(j.fileID, j.off)
	if w.mu.Unlock(); displaced {
		return nil
	}
	f, err := w.cfg.FS.OpenFile(filepath.Join(w.root, j.path()), os.O_RDWR|os.O_CREATE, disk.PrivateFile)
	if err != nil {
		return err
	}
	return errors.Join(j.segment.write(f, j.blocks.Bytes, j.off), f.Close())
}

func (w *writer) discard(id fileID) {
	w.mu.Lock()
	if w.index.find(id.place) != nil {
		w.index.remove(id.place)
	}
	w.mu.Unlock()
	w.remove(id)
}

// admit accounts for a job in the index, and returns the files that must go to make room.
func (w *writer) admit(j *job) (victims []fileID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	x, s := w.index, &j.segment
	space, pieces := roundUp(s.tagBytes(s.length)), uint8(0)
	switch old := x.find(s.place); {
	case old == nil:
	case old.version == s.version:
		space, pieces = int64(old.space), old.pieces
	default:
		victims = append(victims, old.fileID)
	}
	// A block that is stored twice counts twice, up to the size of the whole file.
	x.put(s.fileID, min(space+roundUp(int64(len(j.blocks.Bytes))), roundUp(s.fileSize())), pieces|pieceBit(j.off))
	atRandom := j.result == nil && x.wasEvicted(s.place) // a caller that waits wants all its data to stay
	return append(victims, w.evict(w.cfg.Size, s.place, atRandom)...)
}

// shrink frees about n bytes.
func (w *writer) shrink(n int64) {
	w.mu.Lock()
	victims := w.evict(w.index.used-n, place{}, false)
	w.mu.Unlock()
	w.remove(victims...)
}

// evict brings the index within size and the limit of files. It needs mu.
func (w *writer) evict(size int64, keep place, atRandom bool) (victims []fileID) {
	for x := w.index; x.used > size || x.len() > w.cfg.MaxFiles; {
		victim, ok := x.evict(keep, atRandom)
		if !ok {
			break
		}
		w.stats.Evicted += uint64(victim.space)
		victims = append(victims, victim.fileID)
	}
	return victims
}
