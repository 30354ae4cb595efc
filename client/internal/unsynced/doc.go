// Package unsynced remembers chunks that are written and committed but not yet on stable storage,
// and that no open file will sync.
//
// Closing a file puts its data on all replicas, but not on their disks. A later sync of the file or
// of the whole filesystem must cover those chunks. The table keeps the version at which each was
// written, because only that reveals whether its chunkservers have lost power since.
//
// A chunk leaves the table only when it was synced, freed, or its failure was reported or kept for
// the next SyncAll. The table is bounded by Trim.
//
// A mount mirrors the table in its succession store, together with a Record for each unsynced chunk
// of an open file. So its successor knows those versions too.
//
// The mutex is a leaf. Methods that take a context block on chunkservers.
package unsynced
