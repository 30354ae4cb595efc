package chunk

import (
	"context"
	"sync"
	"time"
)

// Leftovers are files of replicas that were deleted, and drafts of the process before. To free a file's room is work for its disk, most
// of all if the filesystem tells the disk of each piece (ext4 with "discard"): when a large tree was removed, all else would wait for seconds. So a replica that is deleted
// only loses its name, and its file is removed when its turn comes: one after the other, part of the time, and rarely while there are
// requests. There may be others on the machine and its disk, as the master. A full disk is in a hurry.
const (
	clearBusy = 20          // while there are requests, one part of the time in so many
	clearIdle = 10          // and without
	clearCalm = time.Second // without a request: then there are none
)

// leftovers are the files of a folder that are yet to be removed: no more than it had replicas.
type leftovers struct {
	mu    sync.Mutex
	files []string
	more  chan struct{} // of one
}

func (l *leftovers) add(file string) {
	l.mu.Lock()
	l.files = append(l.files, file)
	l.mu.Unlock()
	select {
	case l.more <- struct{}{}:
	default:
	}
}

// pop gives the file that came last: its bytes may not have gone to the disk yet, and need not then. There may be none.
func (l *leftovers) pop() (file string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if last := len(l.files) - 1; last >= 0 {
		file, l.files = l.files[last], l.files[:last]
	} else {
		l.files = nil
	}
	return file
}

// clearLeftovers removes the leftovers of a folder until ctx ends. Those that are left then the next start finds.
func (s *Store) clearLeftovers(ctx context.Context, f *folder) {
	var last time.Time // that a request was seen
	begun := s.load.begun.Load()
	for ctx.Err() == nil {
		took, ok := f.removeNextLeftover()
		if !ok {
			select {
			case <-f.leftovers.more:
			case <-ctx.Done():
			}
			continue
		}
		now := time.Now()
		if s.load.now.Load() > 0 || s.load.begun.Load() != begun {
			last, begun = now, s.load.begun.Load()
		}
		share := time.Duration(clearIdle)
		if now.Sub(last) < clearCalm {
			share = clearBusy
		}
		if !f.isFull() {
			sleepUntil(ctx, now.Add(took*(share-1)))
		}
	}
}

// leave has a file removed: at once if the disk is full.
func (f *folder) leave(file string) {
	if f.isFull() {
		f.removeLeftover(file)
	} else {
		f.leftovers.add(file)
	}
}

// leaveOld is leave for a draft of the process before: new ones get higher numbers.
func (f *folder) leaveOld(file string, number uint64) {
	for last := f.drafts.Load(); last < number && !f.drafts.CompareAndSwap(last, number); last = f.drafts.Load() {
	}
	f.leave(file)
}

// removeNextLeftover unlinks one file. If it returns false, none is queued or being unlinked.
func (f *folder) removeNextLeftover() (took time.Duration, ok bool) {
	f.unlinking <- struct{}{}
	defer func() { <-f.unlinking }()
	if file := f.leftovers.pop(); file != "" {
		return f.removeLeftover(file), true
	}
	return 0, false
}

// removeLeftover tells how long it took.
func (f *folder) removeLeftover(file string) time.Duration {
	began := time.Now()
	if err := f.remove(file); err != nil {
		f.log.Warn("cannot unlink a deleted replica; will retry at the next start", "file", file, "error", err)
	}
	if f.isFull() {
		f.refresh()
	}
	return time.Since(began)
}
