package diskcache

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
)

// The cache shrinks to leave this much of its filesystem to others, whichever is less.
const (
	reserveShare = 20
	maxReserve   = 4 << 30
)

var errFull = errors.New("the cache disk is full")

// job is a range to be stored.
type job struct {
	key    Key
	blocks *pipeline.Buffer
	off    int64
	result chan error // nil unless a caller waits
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
	for j := range w.queue {
		err := w.storeOrReattach(j)
		w.mu.Lock()
		if w.queued -= int64(cap(j.blocks.Bytes)); err != nil {
			w.stats.Dropped += uint64(len(j.blocks.Bytes))
		}
		w.mu.Unlock()
		if j.blocks.Release(); j.result != nil {
			j.result <- err
		}
	}
}

// storeOrReattach starts afresh if somebody has removed the directory.
func (w *writer) storeOrReattach(j job) (err error) {
	for range 2 {
		if err = w.attach(); err != nil {
			w.report(err)
			return err
		}
		if err = w.store(j); !errors.Is(err, fs.ErrNotExist) {
			break
		}
		w.detach()
	}
	if err != nil && err != errFull {
		w.failed("write", "", err)
	}
	return err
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

func (w *writer) remove(id fileID) {
	if err := w.cfg.FS.Remove(filepath.Join(w.root, id.path())); err != nil && !errors.Is(err, fs.ErrNotExist) {
		w.failed("remove", id.path(), err)
	}
}

func (w *writer) store(j job) error {
	total, free, err := w.cfg.FS.Usage(w.root)
	if err != nil {
		return err
	}
	s, data := j.key.segmentAt(j.off), j.blocks.Bytes
	// Some filesystems free space late, so the cache shrinks in steps rather than by all that lacks.
	reserve, step := min(total/reserveShare, maxReserve), 2*roundUp(int64(len(data)))
	if free < reserve+uint64(len(data)) {
		if w.shrink(step); free < reserve/2+uint64(len(data)) {
			return errFull
		}
	}
	for _, id := range w.admit(&s, j) {
		w.remove(id)
	}
	f, err := w.cfg.FS.OpenFile(filepath.Join(w.root, s.path()), os.O_RDWR|os.O_CREATE, disk.PrivateFile)
	if err == nil {
		err = errors.Join(s.write(f, data, j.off), f.Close())
	}
	if err == nil {
		return nil
	}
	w.mu.Lock()
	w.index.remove(s.place)
	w.mu.Unlock()
	if w.remove(s.fileID); disk.IsFull(err) {
		w.shrink(step)
		return errFull
	}
	return err
}

// admit accounts for a job in the index, and returns the files that must go to make room.
func (w *writer) admit(s *segment, j job) (victims []fileID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	x := w.index
	space, pieces := roundUp(tagBytes(s.length)), uint8(0)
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
	for _, id := range victims {
		w.remove(id)
	}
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
