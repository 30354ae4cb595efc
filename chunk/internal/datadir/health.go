package datadir

import (
	"errors"
	"io"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// Condition is the state of a disk as a whole. Its replicas are reported with it: the master moves
// those of a slow disk, and re-replicates those of a failing one from other servers. They stay
// readable here as long as the disk delivers them.
type Condition uint32

// The conditions of a disk.
const (
	Healthy Condition = iota
	Slow              // far slower than other disks, hanging, or see SetOverflow: new replicas avoid it
	Failing           // an operation failed: takes no writes

	// offline is added to Slow or Failing while the disk hangs, or fails reads too.
	offline Condition = 1 << 8
)

// updateCondition derives the condition from the disk's state. Needs mu.
func (d *Dir) updateCondition() {
	now := Healthy
	switch {
	case d.fault != nil:
		now = Failing
	case d.latency.slow, d.reads.slow, d.hangs, d.overflows:
		now = Slow
	}
	if d.hangs || d.unreadable {
		now |= offline
	}
	d.condition.Store(uint32(now))
}

// Condition returns the disk's condition without waiting for a lock.
func (d *Dir) Condition() Condition { return Condition(d.condition.Load()) }

// Is reports whether the disk is in condition c.
func (d *Dir) Is(c Condition) bool { return d.Condition()&^offline == c }

// Flags returns what replicas are reported with. Both together mean that they cannot be read.
func (c Condition) Flags() (slow, failing bool) {
	return c == Slow || c&offline != 0, c == Failing || c&offline != 0
}

// Failed records that op on subject met a disk error, and returns the error with its kind: NoSpace,
// Unavailable for a shortage of descriptors or memory, Damaged if a file has become too short, or
// else IO, which takes the directory out of service for writes.
func (d *Dir) Failed(op, subject string, err error) error {
	if disk.IsFull(err) {
		d.mu.Lock()
		d.full = true
		d.mu.Unlock()
		return &proto.Error{Kind: proto.NoSpace, Op: op, Subject: subject, Detail: "delete files or add data directories", Err: err}
	}
	if disk.IsExhausted(err) { // not the disk's fault
		return &proto.Error{Kind: proto.Unavailable, Op: op, Subject: subject, Detail: "the chunkserver is out of file descriptors or memory; raise its limits", Err: err}
	}
	if errors.Is(err, io.EOF) { // the file has shrunk, which is not the disk's fault either
		return chunkfile.Damaged("%s %s: the file was truncated externally", op, subject)
	}
	failure := &proto.Error{Kind: proto.IO, Op: op, Subject: subject, Err: err}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.fault == nil {
		d.fault = failure
		d.updateCondition()
		d.log.Error("disk failed; data directory is out of service for writes", "error", failure)
	}
	return failure
}

// Writable returns nil, or why the directory takes no writes.
func (d *Dir) Writable() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.fault != nil {
		return &proto.Error{Kind: proto.IO, Op: "write to", Subject: d.path, Detail: "out of service after an earlier error", Err: d.fault}
	}
	return nil
}

// Responsive is Writable that also fails while the disk hangs.
func (d *Dir) Responsive() error {
	if err := d.Writable(); err != nil || !d.IsHanging() {
		return err
	}
	return &proto.Error{Kind: proto.Unavailable, Op: "write to", Subject: d.path, Err: ErrHangs}
}

// IsHanging reports whether a probe is overdue.
func (d *Dir) IsHanging() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.hangs
}
