// Package footprint describes what a client session may hold, as a few ranges of inode slots. A
// footprint may cover more than the session holds, but never less. The master logs it, so that its
// successor knows which requests can conflict with a client that has not reconnected.
//
// Values are immutable: every operation returns a new one. Nothing here locks or blocks.
package footprint
