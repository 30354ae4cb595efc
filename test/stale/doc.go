// Package stale starts masters from stale copies of their directory. It runs the real master,
// chunkservers and client in one process, with in-memory disks and connections, in fake time.
package stale
