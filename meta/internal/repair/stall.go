package repair

import (
	"fmt"
	"time"
)

const (
	stallAfter   = 10 * time.Second // of nothing but failures
	jobAllowance = 30 * time.Second // for a job, beside the time that the rate limit imposes
	// failureLasts exceeds the longest pause between two attempts at a chunk.
	failureLasts = 90 * time.Second
)

// stall tells work that gets nowhere from work that takes time. It affects only reports.
type stall struct {
	succeeded   time.Time // the last job that did
	first, last time.Time // the failures since then
	cause       string    // of the last one
}

func (s *stall) fail(cause string, now time.Time) {
	if now.Sub(s.last) > failureLasts {
		s.first = now
	}
	s.last, s.cause = now, cause
}

// noteProgress ends a stall.
func (q *queue) noteProgress(now time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.stall = stall{succeeded: now}
}

func (q *queue) noteFailure(cause string, now time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.stall.fail(cause, now)
}

// noteDispatched counts it as a failure if chunks wait although all streams are free.
func (q *queue) noteDispatched(now time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.waiting) > 0 && len(q.active) == 0 && len(q.finished) == 0 {
		q.stall.fail("no chunkserver in a suitable host or rack can take the copies", now)
	}
}

func (q *queue) obstacleLocked(now time.Time) string {
	if s := q.stall; s.last.Sub(s.first) >= stallAfter && now.Sub(s.last) <= failureLasts {
		return s.cause
	}
	var oldest item
	for _, it := range q.active {
		if now.Before(it.due) {
			return ""
		}
		if oldest.chunk == 0 || it.due.Before(oldest.due) {
			oldest = it
		}
	}
	if oldest.chunk == 0 || now.Sub(q.stall.succeeded) < stallAfter {
		return ""
	}
	return fmt.Sprintf("the work on chunk %v from the chunkservers %v does not end", oldest.chunk, oldest.holders)
}

// Obstacle says why the jobs make no progress, or returns "" if they do or there are none.
func (s *Scheduler) Obstacle() string {
	s.queue.mu.Lock()
	defer s.queue.mu.Unlock()
	return s.queue.obstacleLocked(s.cfg.Now())
}

// allowance is how long a job on so many bytes may take before it counts as stuck.
func (s *Scheduler) allowance(bytes uint64) time.Duration {
	if s.cfg.Rate == 0 {
		return jobAllowance
	}
	return jobAllowance + 2*time.Duration(bytes/s.copyRate(false))*time.Second
}
