// Package restore reconciles a chunkserver with a master that was restored from a backup. It sends
// the master an inventory, quarantines the replicas that the master does not expect, reinstates
// those that it does, and gives shards and clones their new ids.
//
// A directory gets its restore mark only after all of that is durable, so an interrupted
// reconciliation is repeated. It runs on the agent's goroutine before a session starts, and has no
// locks.
package restore
