package diskcache

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/iothread"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
)

// maxBatch is how many ranges are written in parallel. One thread falls behind on a busy machine.
const maxBatch = 16

var errShared = errors.New("another mount is using it, so this one only reads from it; give each mount a directory of its own")

// job is a range to be stored.
type job struct {
	segment
	blocks *pipeline.Buffer
	off    int64
	result chan error // nil unless a caller waits
	err    error
}

// writer is the goroutine that changes the directory. Only it sets Cache.private, replaces
// Cache.index, or adds and removes entries.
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
	for poll := time.Tick(reservePoll); ; {
		select {
		case first, open := <-w.queue:
			if !open {
				return
			}
			w.storeQueued(first)
		case <-poll:
			w.giveWay()
		}
	}
}

func (w *writer) storeQueued(first *job) {
	batch := []*job{first}
	for len(batch) < maxBatch && len(w.queue) > 0 {
		batch = append(batch, <-w.queue)
	}
	w.store(batch)
	if slices.ContainsFunc(batch, func(j *job) bool { return errors.Is(j.err, fs.ErrNotExist) }) {
		w.detach() // somebody has removed the directory
		w.store(batch)
	}
	for _, j := range batch {
		w.finish(j)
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
		w.logWarning("nothing is added to the disk cache", "error", refusal)
	}
}

// attach takes the directory into use, unless it is.
func (w *writer) attach() error {
	if w.lock != nil || time.Now().Before(w.retryAt) {
		return w.refusal
	}
	err := w.lockDirectory()
	if !syncx.IsClosed(w.opened) {
		w.openError = w.diagnose(err)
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

// diagnose returns why nothing can be stored, given the result of lockDirectory.
func (w *writer) diagnose(err error) error {
	switch {
	case err == nil:
		_, err = w.shortage(amount{})
	case proto.KindOf(err) == proto.InUse:
		err = errShared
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
		err = w.keepReserve(amount{bytes, int64(len(batch))})
	}
	for _, j := range batch {
		if j.err = err; err == nil {
			w.remove(w.admit(j)...)
		}
	}
	if err != nil {
		return
	}
	w.writeAll(batch)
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
		w.shrink(amount{bytes: 2 * bytes})
	}
}

func (w *writer) writeAll(batch []*job) {
	var others sync.WaitGroup
	for _, j := range batch[1:] {
		others.Add(1)
		iothread.Go(func() {
			defer others.Done()
			j.err = w.write(j)
		})
	}
	batch[0].err = w.write(batch[0])
	others.Wait()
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
	return append(victims, w.evict(amount{w.cfg.Size, int64(w.cfg.MaxFiles)}, s.place, atRandom)...)
}

// evict brings the index within a limit. It needs mu.
func (w *writer) evict(limit amount, keep place, atRandom bool) (victims []fileID) {
	for x := w.index; x.used > limit.bytes || int64(x.len()) > limit.files; {
		victim, ok := x.evict(keep, atRandom)
		if !ok {
			break
		}
		w.stats.Evicted += uint64(victim.space)
		victims = append(victims, victim.fileID)
	}
	return victims
}
