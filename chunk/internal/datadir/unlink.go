package datadir

import (
	"context"
	"sync"
	"time"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
)

// Files of deleted replicas, and temporary files of the previous process, are unlinked in the
// background. Freeing a file's blocks is work for the disk, especially if the filesystem discards
// each extent (ext4 with "discard"): after a large tree is removed, all other I/O would wait for
// seconds, including that of a master on the same disk. Deleting a replica therefore only renames
// its file. The files are then unlinked one at a time, in a fraction of the time that is smaller
// while there are requests. A full disk skips the pauses.

const (
	unlinkBusyShare = 20          // with requests, unlinking takes 1/20 of the time
	unlinkIdleShare = 10          // without requests, 1/10
	idleAfter       = time.Second // without a request, after which the server counts as idle
)

// Load tells the deferred unlinks whether the chunkserver is serving requests.
type Load interface {
	// InFlight returns the number of requests in progress.
	InFlight() int64
	// Begun returns the number of requests since the start.
	Begun() int64
}

// unlinkQueue holds the files that wait to be unlinked. They are no more than the directory had
// replicas.
type unlinkQueue struct {
	mu    sync.Mutex
	files []queuedFile
	bytes uint64        // of all files
	more  chan struct{} // signals a new file
}

type queuedFile struct {
	name  string
	bytes uint64 // that it takes on the disk
}

func (l *unlinkQueue) add(file queuedFile) {
	l.mu.Lock()
	l.files, l.bytes = append(l.files, file), l.bytes+file.bytes
	l.mu.Unlock()
	select {
	case l.more <- struct{}{}:
	default:
	}
}

// pop returns the newest file, or "". Its bytes may not have reached the disk yet, and then never
// need to.
func (l *unlinkQueue) pop() (file string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if last := len(l.files) - 1; last >= 0 {
		file, l.bytes, l.files = l.files[last].name, l.bytes-l.files[last].bytes, l.files[:last]
	} else {
		l.files = nil
	}
	return file
}

func (l *unlinkQueue) size() (bytes uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.bytes
}

// RunUnlinks unlinks queued files until ctx ends. The next start finds those that remain.
func (d *Dir) RunUnlinks(ctx context.Context, requests Load) {
	var last time.Time // when a request was last seen
	begun := requests.Begun()
	for ctx.Err() == nil {
		took, ok := d.UnlinkNext()
		if !ok {
			select {
			case <-d.unlinks.more:
			case <-ctx.Done():
			}
			continue
		}
		now := time.Now()
		if requests.InFlight() > 0 || requests.Begun() != begun {
			last, begun = now, requests.Begun()
		}
		share := time.Duration(unlinkIdleShare)
		if now.Sub(last) < idleAfter {
			share = unlinkBusyShare
		}
		if !d.IsFull() {
			syncx.SleepUntil(ctx, now.Add(took*(share-1)))
		}
	}
}

// UnlinkLater queues a file for unlinking, or unlinks it at once if the disk is full.
func (d *Dir) UnlinkLater(file string) {
	if d.IsFull() {
		d.unlink(file)
	} else {
		d.unlinks.add(queuedFile{file, disk.SpaceOf(d.fs, file)})
	}
}

// UnlinkOldTemp is UnlinkLater for a temporary file of the previous process. It also makes sure
// that new temporary names get higher numbers.
func (d *Dir) UnlinkOldTemp(file string, number uint64) {
	for last := d.tempNumber.Load(); last < number && !d.tempNumber.CompareAndSwap(last, number); last = d.tempNumber.Load() {
	}
	d.UnlinkLater(file)
}

// UnlinkNext unlinks one file. If it returns false, none is queued or being unlinked.
func (d *Dir) UnlinkNext() (took time.Duration, ok bool) {
	d.unlinking <- struct{}{}
	defer func() { <-d.unlinking }()
	if file := d.unlinks.pop(); file != "" {
		return d.unlink(file), true
	}
	return 0, false
}

// unlink removes a file and returns how long that took.
func (d *Dir) unlink(file string) time.Duration {
	began := time.Now()
	if err := d.Remove(file); err != nil {
		d.log.Warn("cannot unlink a deleted replica; will retry at the next start", "file", file, "error", err)
	}
	if d.IsFull() {
		d.Refresh()
	}
	return time.Since(began)
}

// Measure is Refresh between two unlinks, so that each deleted file is either free or queued.
func (d *Dir) Measure() {
	d.unlinking <- struct{}{}
	defer func() { <-d.unlinking }()
	d.Refresh()
}

// MakeRoom performs deferred unlinks until so many bytes are free, or none is left.
func (d *Dir) MakeRoom(bytes uint64) {
	for {
		d.mu.Lock()
		enough := d.free >= bytes || d.queued == 0
		d.mu.Unlock()
		if enough {
			return
		}
		_, unlinked := d.UnlinkNext()
		if d.Refresh(); !unlinked {
			return
		}
	}
}

// Reclaim performs deferred unlinks until ctx ends, then measures the disk. Busy: some remain.
func (d *Dir) Reclaim(ctx context.Context) error {
	defer d.Refresh()
	for ctx.Err() == nil {
		if _, ok := d.UnlinkNext(); !ok {
			return nil
		}
	}
	return proto.E(proto.Busy, "reclaim space in", d.path, "deleted replicas are still being unlinked")
}
