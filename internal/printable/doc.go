// Package printable keeps names that users chose from controlling a terminal or breaking a message.
// It has no state.
package printable
