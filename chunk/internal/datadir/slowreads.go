package datadir

import (
	"context"
	"sync/atomic"
	"time"
)

// A disk can read slowly and still write fast, for example while it retries weak sectors. Each
// sample of its read latency is the worse of two: an uncached read of the probe's file, which works
// on an idle disk too, and the mean of the reads of replicas that reached the disk since the last.
//
// Reads are slow only if they also take queueFactor times the disk's own synced write. A disk that is
// merely busy delays both alike.
const (
	queueFactor    = 4
	slowReadsAfter = 20 * time.Second

	cachedRead = time.Millisecond // a faster read has not reached the disk, or the disk is fine
	readUnit   = 128 << 10        // a larger read counts as several
)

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
	if d.reads.add(time.Now(), max(probe, d.readTimes.take()), queueFactor*d.latency.last(), slowReadsAfter) {
		d.announce(&d.reads, "read")
	}
	return d.reads.inDoubt
}

// SetTypicalReadLatency sets how long a read takes on comparable disks.
func (d *Dir) SetTypicalReadLatency(typical time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.reads.typical = typical
}
