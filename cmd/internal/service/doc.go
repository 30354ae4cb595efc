// Package service holds what the long-running programs need under a service manager: the startup
// notification, explicit formatting of directories, and logging to syslog and the journal.
//
// # Invariants
//
// A start that --require-formatted refuses has changed nothing. Formatting never erases anything.
// Neither logging to syslog nor the startup notification blocks the caller.
//
// A logger's mutex comes before that of its queue (internal/logqueue).
package service
