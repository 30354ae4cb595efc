package datadir

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"
)

// A disk can read slowly and still write fast, for example while it retries weak sectors. Each
// sample of its read latency is the worse of two: an uncached read of the probe's file, which works
// on an idle disk too, and the mean of the reads of replicas that reached the disk since the last.
//
// The disk reads slowly when all samples for slowReadsAfter have been at least slowReadFloor,
// slowFactor times the cluster's typical read, and queueFactor times its own synced write. A
// cluster that is slow everywhere fails the second test, and a disk that is merely busy the third.
// It recovers when all samples have been below half of that for a probation, which doubles with each
// relapse, because a drained disk is hardly read.
const (
	slowReadFloor  = 100 * time.Millisecond
	queueFactor    = 4
	slowReadsAfter = 20 * time.Second
	minProbation   = 30 * time.Second
	maxProbation   = time.Hour

	resampleEvery = 2 * time.Second  // while the samples contradict the verdict
	cachedRead    = time.Millisecond // a faster read has not reached the disk, or the disk is fine
	readUnit      = 128 << 10        // a larger read counts as several
)

// readDetector decides whether a disk reads slowly. It reads no clock.
type readDetector struct {
	last      time.Duration // sample; 0: none
	typical   time.Duration // on other disks; 0: unknown
	slow      bool
	since     time.Time // when the samples began to contradict slow; zero: they do not
	probation time.Duration
}

// add records a sample and reports whether slow has changed. write is the disk's last synced write.
func (p *readDetector) add(now time.Time, took, write time.Duration) (changed bool) {
	p.last = max(took, time.Microsecond)
	limit := max(slowReadFloor, slowFactor*p.typical)
	contradicts, after := took >= max(limit, queueFactor*write), slowReadsAfter
	if p.slow {
		contradicts, after = took < limit/2, p.probation
	}
	if !contradicts || p.typical == 0 {
		p.since = time.Time{}
		return false
	}
	if p.since.IsZero() {
		p.since = now
	}
	if now.Sub(p.since) < after {
		return false
	}
	if p.slow, p.since = !p.slow, (time.Time{}); p.slow {
		p.probation = min(max(minProbation, 2*p.probation), maxProbation)
	}
	return true
}

func (p *readDetector) reason() string {
	return fmt.Sprintf("slow: a read takes %v, compared with %v on other disks", p.last.Round(time.Microsecond), p.typical.Round(time.Microsecond))
}

// readTimes sums up the reads that reached the disk.
type readTimes struct{ units, nanoseconds atomic.Int64 }

// take returns the mean since the last call.
func (t *readTimes) take() time.Duration {
	return time.Duration(t.nanoseconds.Swap(0) / max(1, t.units.Swap(0)))
}

// ReadTook records a read of n bytes of a replica. It takes no lock.
func (d *Dir) ReadTook(took time.Duration, n int) {
	if took > cachedRead {
		d.readTimes.units.Add(int64(max(1, n/readUnit)))
		d.readTimes.nanoseconds.Add(int64(took))
	}
}

// WatchReads samples the read latency until ctx ends. While a probe hangs, each sample is the time
// that it has taken so far.
func (d *Dir) WatchReads(ctx context.Context) {
	done := make(chan time.Duration, 1)
	var began time.Time                               // of the probe in progress; zero: there is none
	timer := time.NewTimer(probeEvery + probeEvery/2) // between the writes of the probe
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
			if began.IsZero() {
				began = time.Now()
				go func() { done <- d.probeRead() }()
			} else {
				d.recordRead(time.Since(began))
			}
			timer.Reset(probeEvery)
		case took := <-done:
			if began = (time.Time{}); d.recordRead(took) {
				timer.Reset(resampleEvery)
			}
		case <-ctx.Done():
			if !began.IsZero() {
				awaitProbe(done)
			}
			return
		}
	}
}

// probeRead times a read from the disk. Errors are left to the probe that writes.
func (d *Dir) probeRead() time.Duration {
	began := time.Now()
	_ = d.readUncached(probeName)
	return time.Since(began)
}

// recordRead takes a sample, and reports whether the verdict is in doubt.
func (d *Dir) recordRead(probe time.Duration) (inDoubt bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	var write time.Duration
	if samples := d.latency.samples; len(samples) > 0 {
		write = samples[len(samples)-1]
	}
	if d.reads.add(time.Now(), max(probe, d.readTimes.take()), write) {
		if d.reads.slow {
			d.log.Error("disk reads slowly; data directory takes no new chunks and its replicas will be moved", "why", d.reads.reason())
		} else {
			d.log.Info("disk reads at normal speed again; data directory is back in service")
		}
		d.updateCondition()
	}
	return !d.reads.since.IsZero()
}

// SetTypicalReadLatency sets how long a read takes on the cluster's other disks.
func (d *Dir) SetTypicalReadLatency(typical time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.reads.typical = typical
}
