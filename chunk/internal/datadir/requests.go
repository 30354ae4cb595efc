package datadir

import (
	"sync"
	"time"

	"github.com/distrifs/distrifs/proto/pb"
)

// slowRequest is the time from which a request counts as slow; see pb.DiskCounters.
const slowRequest = 5 * time.Millisecond

// origin makes the readings of the monotonic clock small enough to be added up.
var origin = time.Now()

// requestCounters measure the requests to a disk, for operators and for Pace. Their mutex is a leaf.
type requestCounters struct {
	mu                   sync.Mutex
	ended, read, written uint64
	total, slow          uint64 // microseconds of those that have ended
	running              int64
	runningSince         time.Duration // the sum of their starts

	announced, expected int       // requests of the steps in progress, and how many have yet to begin
	clients             int       // running requests of no step
	clientProgress      time.Time // when the first of those began, or the latest ended
	contendedUntil      time.Time
}

// Request is a read, write or sync of a replica that is in progress.
type Request struct {
	counters *requestCounters
	began    time.Duration
	ofClient bool
}

// BeginRequest starts to measure a request. The caller must end it.
func (d *Dir) BeginRequest() Request {
	c, now := &d.requests, time.Since(origin)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.running, c.runningSince = c.running+1, c.runningSince+now
	if c.expected > 0 {
		c.expected--
		return Request{c, now, false}
	}
	if c.clients++; c.clients == 1 {
		c.clientProgress = origin.Add(now)
	}
	return Request{c, now, true}
}

// maxStuck is how many requests may wait for a disk that is known to hang. It may still serve reads.
const maxStuck = 16

// IsClogged reports whether so many requests are in progress that a hung disk should get no more.
func (d *Dir) IsClogged() bool {
	d.requests.mu.Lock()
	defer d.requests.mu.Unlock()
	return d.requests.running >= maxStuck
}

// End counts a request and the bytes that it has asked to move.
func (r Request) End(read, written int) {
	c, took := r.counters, time.Since(origin)-r.began
	c.mu.Lock()
	defer c.mu.Unlock()
	c.running, c.runningSince = c.running-1, c.runningSince-r.began
	c.ended, c.read, c.written = c.ended+1, c.read+uint64(read), c.written+uint64(written)
	micros := uint64(took.Round(time.Microsecond).Microseconds())
	if c.total += micros; took >= slowRequest {
		c.slow += micros
	}
	if r.ofClient {
		c.clients, c.clientProgress = c.clients-1, origin.Add(r.began+took)
		if took >= diskWait {
			c.contendedUntil = c.clientProgress.Add(contendedFor)
		}
	}
}

// report includes the requests in progress, so that a disk that hangs stands out.
func (c *requestCounters) report() *pb.DiskCounters {
	c.mu.Lock()
	defer c.mu.Unlock()
	running := uint64((time.Duration(c.running)*time.Since(origin) - c.runningSince).Microseconds())
	return &pb.DiskCounters{Requests: c.ended, ReadBytes: c.read, WrittenBytes: c.written, TotalUs: c.total + running, SlowUs: c.slow + running}
}
