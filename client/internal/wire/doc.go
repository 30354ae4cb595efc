// Package wire converts between the master's messages and the SDK's value types, and holds the
// error conventions that all client packages share. It has no state and never blocks.
package wire
