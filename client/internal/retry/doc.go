// Package retry bounds how long one client operation retries.
//
// An operation retries until it succeeds, its caller's context ends or the I/O timeout passes. The
// limit is always time, never a number of attempts (L18), and a result is never made up when it is
// reached (L11).
//
// A Budget belongs to one goroutine and has no lock. Pause and Sleep block.
package retry
