package atime

import (
	"context"
	"iter"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	maxReads    = 1 << 14
	relativeAge = 24 * time.Hour // RelAtime updates an access time that is this old
)

// Tracker holds the latest read of each inode. Its mode starts as NoAtime.
type Tracker struct {
	now       func() time.Time
	mode      atomic.Int32
	skipDirs  atomic.Bool
	reporting *semaphore.Weighted

	mu    sync.Mutex
	reads map[proto.InodeID]read
}

type read struct {
	at       time.Time
	reported bool
}

// New returns a Tracker that takes the time of a read from now.
func New(now func() time.Time) *Tracker {
	return &Tracker{now: now, reporting: semaphore.NewWeighted(1), reads: map[proto.InodeID]read{}}
}

// SetMode selects which reads are recorded from now on.
func (t *Tracker) SetMode(mode fstypes.Atime) { t.mode.Store(int32(mode)) }

// SkipDirs selects whether NoteDir does nothing from now on.
func (t *Tracker) SkipDirs(skip bool) { t.skipDirs.Store(skip) }

// NoteDir records the listing of a directory.
func (t *Tracker) NoteDir(ino proto.InodeID) {
	if !t.skipDirs.Load() {
		t.Note(ino, nil)
	}
}

// Mode returns the current mode.
func (t *Tracker) Mode() fstypes.Atime { return fstypes.Atime(t.mode.Load()) }

// Apply updates attributes for a read at the given time, as the master does.
func Apply(mode fstypes.Atime, attr *fstypes.Attr, at time.Time) {
	if due(mode, attr, attr.Atime, at) && at.After(attr.Atime) {
		attr.Atime = at
	}
}

// due reports whether a read at the given time updates an access time of last.
func due(mode fstypes.Atime, attr *fstypes.Attr, last, at time.Time) bool {
	switch mode {
	case fstypes.NoAtime:
		return false
	case fstypes.RelAtime:
		return !last.After(attr.Mtime) || !last.After(attr.Ctime) || at.Sub(last) >= relativeAge
	}
	return true
}

// Note records a read. If attr is nil, it is unknown whether RelAtime calls for an update: the
// first read is then recorded, and the master decides.
func (t *Tracker) Note(ino proto.InodeID, attr *fstypes.Attr) {
	mode := t.Mode()
	if mode == fstypes.NoAtime || ino.InSnapshot() {
		return
	}
	now := t.now()
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.reads) >= maxReads {
		t.dropReported()
	}
	previous, known := t.reads[ino]
	switch {
	case !known && len(t.reads) >= maxReads:
		return
	case attr != nil:
		last := attr.Atime
		if known && previous.at.After(last) {
			last = previous.at
		}
		if !due(mode, attr, last, now) {
			return
		}
	case known && !previous.reported && mode == fstypes.RelAtime:
		return
	}
	t.reads[ino] = read{at: now}
}

// Overlay returns the attributes with the recorded read, if any, applied.
func (t *Tracker) Overlay(attr fstypes.Attr) fstypes.Attr {
	if mode := t.Mode(); mode != fstypes.NoAtime {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.overlay(mode, &attr)
	}
	return attr
}

// OverlayAll is Overlay for many attributes, in place.
func (t *Tracker) OverlayAll(attrs iter.Seq[*fstypes.Attr]) {
	mode := t.Mode()
	if mode == fstypes.NoAtime {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.reads) == 0 {
		return
	}
	for attr := range attrs {
		t.overlay(mode, attr)
	}
}

func (t *Tracker) overlay(mode fstypes.Atime, attr *fstypes.Attr) {
	if r, ok := t.reads[attr.Inode]; ok {
		Apply(mode, attr, r.at)
	}
}

// Unreported reports whether the master has yet to learn of a read of the inode.
func (t *Tracker) Unreported(ino proto.InodeID) bool {
	if t.Mode() == fstypes.NoAtime {
		return false
	}
	r, ok := t.get(ino)
	return ok && !r.reported
}

// AnyUnreported reports whether the master has yet to learn of any read.
func (t *Tracker) AnyUnreported() bool { return len(t.batch(1)) > 0 }

// Forget drops the recorded read before the access time is set explicitly. It waits for a report in
// flight, which could otherwise overwrite that time.
func (t *Tracker) Forget(ctx context.Context, ino proto.InodeID) error {
	if _, ok := t.get(ino); !ok {
		return nil
	}
	if !syncx.Acquire(ctx, t.reporting) {
		return wire.Interrupted(ctx, "set access time")
	}
	defer t.reporting.Release(1)
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.reads, ino)
	return nil
}

// Report passes up to limit unreported reads to send, also if there are none. They count as
// reported if send returns true. Only one send runs at a time, and none after ctx has ended.
func (t *Tracker) Report(ctx context.Context, limit int, send func([]*pb.Access) bool) {
	if t.reporting.Acquire(ctx, 1) != nil {
		return
	}
	defer t.reporting.Release(1)
	batch := t.batch(limit)
	if !send(batch) {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.dropReported()
	for _, access := range batch {
		ino := proto.InodeID(access.Inode)
		if r := t.reads[ino]; r.at.Equal(time.Unix(access.Sec, int64(access.Nsec))) { // not read again since
			t.reads[ino] = read{r.at, true}
		}
	}
}

func (t *Tracker) get(ino proto.InodeID) (read, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r, ok := t.reads[ino]
	return r, ok
}

func (t *Tracker) batch(limit int) (list []*pb.Access) {
	relative := t.Mode() != fstypes.StrictAtime
	t.mu.Lock()
	defer t.mu.Unlock()
	for ino, r := range t.reads {
		if len(list) == limit {
			break
		}
		if !r.reported {
			list = append(list, &pb.Access{Inode: uint64(ino), Sec: r.at.Unix(), Nsec: uint32(r.at.Nanosecond()), Relative: relative})
		}
	}
	return list
}

// dropReported needs t.mu.
func (t *Tracker) dropReported() {
	maps.DeleteFunc(t.reads, func(_ proto.InodeID, r read) bool { return r.reported })
}
