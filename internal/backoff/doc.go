// Package backoff computes the delays between retries.
//
// It never limits the number of attempts: callers budget retries by time and progress, so that a
// long-lived stream cannot run out of them.
//
// A Backoff belongs to one goroutine. There are no locks, and only Wait blocks.
package backoff
