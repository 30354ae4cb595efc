// Package parts gives package hooks access to the private state of package client, without adding
// to the SDK's exported names.
//
// A type of package client embeds [Hidden] under an unexported alias. Its value is then reachable
// only through [Of], which programs outside client/ cannot import.
//
// Invariant: a [Client] is filled in before client.Dial returns, and never changes afterwards. The
// package has no locks.
package parts
