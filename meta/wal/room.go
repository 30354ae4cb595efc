package wal

import (
	"errors"
	"time"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// Prioritizer is an optional interface of a Machine. While the disk is full, essential commands
// are logged in space reserved for them, and wait in order once that is used up. All others are
// refused with NoSpace.
type Prioritizer interface {
	// Essential reports whether refusing commands with this op code would lose accepted work.
	// It is called concurrently with all other methods.
	Essential(op uint8) bool
}

// wrapper is an optional interface of a Prioritizer whose records may wrap another command.
type wrapper interface {
	// WrappedOp returns the op code of the command that a record holds.
	WrappedOp(op uint8, data []byte) uint8
}

// isEssential asks a machine about a record.
func isEssential(machine Machine, op uint8, data []byte) bool {
	if w, ok := machine.(wrapper); ok {
		op = w.WrappedOp(op, data)
	}
	prioritizer, ok := machine.(Prioritizer)
	return ok && prioritizer.Essential(op)
}

// noRoom is the failure of something that was only to make room for records: nothing
// that counts was written.
type noRoom struct{ error }

func (e noRoom) Unwrap() error { return e.error }

// roomFor marks err as a noRoom if it says that the disk is full.
func roomFor(err error) error {
	if disk.IsFull(err) {
		return noRoom{err}
	}
	return err
}

const fullFault = "its disk is full"

// roomAgain is how long after the disk was found full it is tried again.
const roomAgain = 500 * time.Millisecond

// fullness remembers that the disk is full, so that not every batch tries to fill it.
type fullness struct {
	since time.Time // when it was tried last; zero: it is not full
	free  uint64    // bytes that the disk had left then
	bytes int64     // of the last batch that was tried
}

// mayRetry tells whether a batch may be tried.
func (g *Group) mayRetry() bool {
	return g.full.since.IsZero() || time.Since(g.full.since) >= roomAgain || g.freeBytes() > g.full.free
}

func (g *Group) freeBytes() uint64 {
	_, free, _ := g.opts.FS.Usage(g.opts.Dir) // only a hint: roomAgain applies without it
	return free
}

// admit refuses what a full disk requires. It returns the remaining proposals and how many of
// them can be appended now, which is at least one if any remain. An error ends the log.
func (g *Group) admit(l *Leadership, batch []*proposal) (left []*proposal, count int, err error) {
	for stopping := false; !l.tenure.Ended(); stopping = !g.pause(roomAgain) {
		if stopping || g.mayRetry() {
			if full, err := g.tryRoom(sizeOf(batch)); !full {
				return batch, len(batch), err
			}
		}
		if g.node.StepAside(fullFault) { // callers then retry at a leader that has room
			break
		}
		var refused []*proposal
		why := g.Status().Full
		batch, refused = splitEssential(batch)
		l.queue.refuse(append(refused, l.queue.takeInessential()...), why)
		if count = fitting(batch, g.log.room()); count > 0 || len(batch) == 0 {
			return batch, count, nil
		}
		if stopping {
			return batch, 0, errors.Unwrap(why)
		}
	}
	return nil, 0, nil
}

// awaitRoom is admit for records that cannot be refused, because a leader has logged them.
func (g *Group) awaitRoom(bytes int64) error {
	for stopping := false; ; stopping = !g.pause(roomAgain) {
		if stopping || g.mayRetry() {
			if full, err := g.tryRoom(bytes); !full {
				return err
			}
		}
		if bytes <= g.log.room() {
			return nil
		}
		if stopping {
			return errors.Unwrap(g.Status().Full)
		}
	}
}

// appendWhenRoom writes and syncs the log's buffer. A filesystem that copies on write can lack the
// space even to overwrite prepared zeros. Raft has these records, so they wait, and later proposals
// are refused meanwhile.
func (g *Group) appendWhenRoom(last uint64) error {
	for waited := false; ; waited = true {
		began := time.Now()
		err := g.watchDisk(func() error {
			defer g.noticeDeletion() // its stat can hang too
			return g.log.append(g.log.buffer, last)
		})
		if !errors.As(err, new(noRoom)) {
			if g.noteSync(time.Since(began)); waited {
				g.noteRoom(err)
			}
			return err
		}
		g.noteRoom(err)
		if l := g.lead.Load(); l != nil && !g.node.StepAside(fullFault) {
			l.queue.refuse(l.queue.takeInessential(), g.Status().Full)
		}
		if !g.pause(roomAgain) {
			return err
		}
	}
}

// tryRoom prepares space for a batch. An error ends the log.
func (g *Group) tryRoom(bytes int64) (full bool, err error) {
	if err = g.watchDisk(func() error { return g.makeRoom(bytes) }); g.noteRoom(err) {
		return true, nil
	}
	return false, err
}

func (g *Group) makeRoom(bytes int64) error {
	g.full.bytes = bytes
	wasFull, inBackground := !g.full.since.IsZero(), g.log.ahead != nil
	err := g.log.makeRoom(bytes)
	if err != nil && inBackground && errors.As(err, new(noRoom)) { // that failure may be long past
		wasFull, err = true, g.log.makeRoom(bytes)
	}
	if err == nil && wasFull {
		// Space that was prepared earlier does not show that the disk has room again.
		err = g.log.awaitAhead()
	}
	return err
}

// pause waits before a retry. It returns false, early, if the group is stopping.
func (g *Group) pause(d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-g.hurry:
	case <-g.opts.Stopping:
	}
	return false
}

func splitEssential(all []*proposal) (essential, others []*proposal) {
	for _, p := range all {
		if p.essential {
			essential = append(essential, p)
		} else {
			others = append(others, p)
		}
	}
	return essential, others
}

// fitting is the length of the longest prefix of batch that fits into room bytes.
func fitting(batch []*proposal, room int64) int {
	for i, p := range batch {
		if room -= p.size(); room < 0 {
			return i
		}
	}
	return len(batch)
}

// noteRoom takes note of how makeRoom ended, and tells whether it found the disk full.
func (g *Group) noteRoom(err error) (full bool) {
	full = errors.As(err, new(noRoom))
	was := !g.full.since.IsZero()
	g.full.since = time.Time{}
	if full {
		g.full.since, g.full.free = time.Now(), g.freeBytes()
	}
	if full == was {
		return full
	}
	var why error
	if full {
		why = &proto.Error{Kind: proto.NoSpace, Op: "append to log", Subject: g.log.path, Detail: "changes are refused until the master's disk has free space", Err: err}
		g.opts.Logger.Error("the log's disk is full: changes are refused until space is freed", "file", g.log.path, "error", err)
	} else if err == nil {
		g.opts.Logger.Info("the log's disk has free space again", "file", g.log.path)
	}
	g.mu.Lock()
	g.status.Full = why
	g.mu.Unlock()
	return full
}
