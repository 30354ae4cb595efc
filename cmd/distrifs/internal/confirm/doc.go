// Package confirm asks the user before a command destroys data. It asks only if standard input and
// standard error are terminals, so a script never waits for an answer.
package confirm
