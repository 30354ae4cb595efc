// Package printable carries names, which are bytes, into terminals, shell commands and UTF-8 text.
// It has no state.
//
// Invariants:
//   - Valid loses nothing, and changes no valid text.
//   - Escape and Word treat a name and its Valid form alike, so callers need not know which they hold.
package printable
