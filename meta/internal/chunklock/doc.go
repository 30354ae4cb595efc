// Package chunklock lets one party at a time change a chunk's chain or delete its replicas.
//
// A chunk's lock is held across log proposals and chunkserver commands. Take it after any lease
// claim, and lock a reflinked chunk before its copy. The table's own mutexes are leaves. Only
// Lock blocks.
package chunklock
