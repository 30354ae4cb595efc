// Package service holds what the long-running programs need under a service manager: the startup
// notification, explicit formatting of directories, and logging to syslog and the journal.
//
// # Invariants
//
// A start that --require-formatted refuses has changed nothing. Formatting never erases anything.
// Logging to syslog never blocks the caller: when the queue is full, messages are dropped and
// counted.
//
// A logger's mutex is a leaf lock. For syslog it is not held across I/O.
package service
