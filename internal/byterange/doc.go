// Package byterange holds the sets of a file's bytes that range leases cover, and their wire form.
// It has no state.
package byterange
