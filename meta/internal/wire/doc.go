// Package wire converts between protobuf messages and the types of meta/internal/state, and holds
// the helpers that the master's RPC handlers share. It has no state and no locks.
package wire
