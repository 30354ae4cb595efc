// Package logqueue keeps a log that is blocked from blocking its process. A log may be a pipe that
// nobody reads, a file on a hung disk, or a syslog daemon that itself waits for this process.
//
// # Invariants
//
//   - Write never waits for the log. Lines keep their order, and are never split.
//   - A queue holds at most 4 MiB, beside the write that is under way. Beyond that it drops the
//     oldest lines, because the last ones say why a process has ended.
//   - Every line is written or counted. A line with the count precedes the next that is written.
//   - Flush and Close wait for at most 2 s.
//
// # Locks and blocking
//
// Queue.mu is a leaf, and is not held across I/O. A queue has a goroutine only while it has lines.
package logqueue
