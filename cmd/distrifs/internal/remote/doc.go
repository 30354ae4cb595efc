// Package remote chooses a command's cluster, parses remote paths (HOST:PORT:/path, or :/path for
// that cluster), translates local paths inside a mount, and opens one client session per master that
// a command names.
//
// The sessions take no leases, so a command that is killed or suspended delays no other client.
// Paths are never cleaned: the client's path resolution handles "." and "..". One goroutine opens
// and closes the sessions; the clients themselves are safe for concurrent use.
package remote
