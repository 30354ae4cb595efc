package datadir

import (
	"time"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Status describes the disk to the master. It waits for no I/O.
func (d *Dir) Status() *pb.DiskStatus {
	d.mu.Lock()
	defer d.mu.Unlock()
	st := &pb.DiskStatus{
		Path: d.path, TotalBytes: d.total, FreeBytes: d.free, ScrubDone: uint64(d.scrub.done), ScrubBytes: uint64(d.scrub.of),
		LatencyUs: uint64(d.latency.median().Microseconds()), Sick: !d.Is(Healthy),
		TotalInodes: d.info.Inodes, FreeInodes: d.info.FreeInodes, Filesystem: d.filesystemID(), CanReclaim: true,
		Quarantined: d.quarantined.Load(), ReadLatencyUs: uint64(d.reads.last().Microseconds()),
		UnlinkingBytes: d.queued, Reflinks: pb.DiskStatus_REFLINKS_NO, ClonedBytes: d.cloned.sum(time.Now()),
		Decommissioned: d.IsDecommissioned(), Failed: d.fault != nil, Hardware: d.hardware.Load(),
		ScrubOverdue: !d.scrub.deadline.IsZero() && time.Now().After(d.scrub.deadline),
	}
	if d.sb.Dir != uuid.Nil {
		st.Id = d.sb.Dir.String()
	}
	st.Counters = d.requests.report()
	if d.traits.Reflinks {
		st.Reflinks = pb.DiskStatus_REFLINKS_YES
	}
	if !d.scrub.finished.IsZero() {
		st.ScrubFinished = d.scrub.finished.Unix()
	}
	switch {
	case d.fault != nil && d.hangs && !d.IsRetired():
		st.Fault, st.FreeBytes = proto.DiskHangs+" it has also failed: "+d.fault.Error(), 0
	case d.fault != nil:
		st.Fault, st.FreeBytes = d.fault.Error(), 0
	case st.Decommissioned && !d.hangs:
		st.Fault, st.FreeBytes = proto.DiskDecommissioned, 0
	case d.hangs:
		st.Fault, st.FreeBytes = proto.DiskHangs+" a 4KiB write and sync did not complete", 0
	case d.full:
		st.Fault, st.FreeBytes = proto.DiskFull, 0
	}
	return st
}

// scrubProgress is what Status reports about the scrub.
type scrubProgress struct {
	done, of int64     // bytes of the pass
	finished time.Time // end of the last pass; zero: none has ended
	began    time.Time // of the latest pass
	deadline time.Time // zero: no pass is running
}

// SetScrubProgress records how many bytes of the current pass are verified, and when the last pass
// ended.
func (d *Dir) SetScrubProgress(done, of int64, finished time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.scrub.done, d.scrub.of, d.scrub.finished = done, of, finished
}

// SetScrubStart records when the latest pass began.
func (d *Dir) SetScrubStart(began time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.scrub.began = began
}

// SetScrubDeadline records when the current pass becomes overdue, or zero at its end.
func (d *Dir) SetScrubDeadline(deadline time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.scrub.deadline = deadline
}

// ScrubStart returns when the latest pass began, or zero.
func (d *Dir) ScrubStart() time.Time {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.scrub.began
}

// CountScrubbed adds to the bytes that the scrub has verified.
func (d *Dir) CountScrubbed(n int) { d.scrubbed.Add(uint64(n)) }

// ScrubbedBytes returns the bytes that the scrub has verified since the start.
func (d *Dir) ScrubbedBytes() uint64 { return d.scrubbed.Load() }
