// Package control calls the masters without a client session, so a command works while the cluster
// accepts no changes. Query and Mutate retry through elections for a bounded time.
//
// Dial remembers each group's members in the user's cache directory, and turns to them when the
// given addresses do not answer.
//
// A Conn renews its certificate in one goroutine, which Close waits for.
package control
