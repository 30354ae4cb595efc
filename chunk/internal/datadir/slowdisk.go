package datadir

import (
	"slices"
	"time"
)

// A disk is slow if the median of its last samples has stayed above a limit for a while. The limit
// is slowFactor times what comparable disks take, so none is slow if all are equally slow or busy.
// Neither an outlier nor a burst of work changes the verdict. The disk recovers when the median has
// stayed below half of the limit for a probation. That doubles with each relapse, because a disk
// that is avoided has little to do.
const (
	medianSamples = 5
	slowFactor    = 10
	slowFloor     = 100 * time.Millisecond // a lower latency is never slow
	copyingFloor  = 500 * time.Millisecond // for a sync that has to wait for incoming copies
	slowAfter     = 40 * time.Second
	minProbation  = 30 * time.Second
	maxProbation  = time.Hour
	resampleEvery = 2 * time.Second // while the verdict is in doubt
)

// slowDetector judges one kind of latency: that of synced writes (probe.go), or that of reads
// (slowreads.go). It reads no clock.
type slowDetector struct {
	samples   []time.Duration // the last ones, oldest first
	typical   time.Duration   // on comparable disks; 0: unknown
	slow      bool
	inDoubt   bool      // the last sample or the median contradicts slow
	since     time.Time // when the median began to contradict slow; zero: it does not
	changed   time.Time // when slow last did
	probation time.Duration
}

// add records a sample and reports whether slow has changed. To become slow, the disk must take
// floor or more for the time after.
func (p *slowDetector) add(now time.Time, took, floor, after time.Duration) (changed bool) {
	p.samples = append(p.samples, max(took, time.Microsecond))
	p.samples = p.samples[max(0, len(p.samples)-medianSamples):]
	limit := max(slowFloor, slowFactor*p.typical)
	contradicts := func(d time.Duration) bool { return p.typical != 0 && d >= max(limit, floor) }
	if p.slow {
		contradicts, after = func(d time.Duration) bool { return d < limit/2 }, p.probation
	}
	if !contradicts(p.median()) {
		p.inDoubt, p.since = contradicts(took), time.Time{}
		return false
	}
	if p.since.IsZero() {
		p.since = now
	}
	if p.inDoubt = now.Sub(p.since) < after; p.inDoubt {
		return false
	}
	if p.slow = !p.slow; p.slow {
		if now.Sub(p.changed) > maxProbation { // this is no relapse
			p.probation = 0
		}
		p.probation = min(max(minProbation, 2*p.probation), maxProbation)
	}
	p.since, p.changed = time.Time{}, now
	return true
}

// median returns the median latency, or 0 without samples.
func (p *slowDetector) median() time.Duration {
	if len(p.samples) == 0 {
		return 0
	}
	sorted := slices.Sorted(slices.Values(p.samples))
	return sorted[(len(sorted)-1)/2]
}

// last returns the latest sample, or 0.
func (p *slowDetector) last() time.Duration {
	if len(p.samples) == 0 {
		return 0
	}
	return p.samples[len(p.samples)-1]
}

// announce logs a detector's new verdict, and updates the condition. Needs mu.
func (d *Dir) announce(p *slowDetector, operation string) {
	log := d.log.With("operation", operation, "takes", p.median().Round(time.Microsecond), "typical", p.typical)
	if p.slow {
		log.Warn("disk is slow; new chunks avoid it, and its replicas move where faster disks can take them")
	} else {
		log.Info("disk latency is normal again")
	}
	d.updateCondition()
}

// RecordLatency records that a probe took so long, and reports whether the verdict is in doubt.
func (d *Dir) RecordLatency(now time.Time, took time.Duration) (inDoubt bool) {
	var floor time.Duration
	if d.copying.Load() > 0 { // or a disk that repair is filling would be emptied again
		floor = copyingFloor
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.latency.add(now, took, floor, slowAfter) {
		d.announce(&d.latency, "synced write")
	}
	return d.latency.inDoubt
}

// SetTypicalLatency sets how long a probe takes on comparable disks.
func (d *Dir) SetTypicalLatency(typical time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.latency.typical = typical
}
