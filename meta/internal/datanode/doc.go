// Package datanode is the master's service for chunkservers. It admits them, feeds their heartbeats
// and block reports to the registry, and declares them dead. It also derives two signals from their
// reports: SafeMode and Capacity. Everything here lives for one term of leadership.
//
// # Invariants
//
//   - A chunkserver is admitted only if it belongs to this cluster, or is new and empty.
//   - One process at a time serves an instance. A copy of a running chunkserver's directories is
//     never admitted, and an older copy only after it has marked its replicas as suspect.
//   - A chunkserver that asks is told not to format empty directories at the address of a known one.
//   - An incarnation is logged before it is admitted.
//   - After a power loss, a chunkserver learns with its admission which replicas it must hold back.
//
// # Locks and blocking
//
// Capacity's mutex comes before the registry's; the others are leaves. Register waits for the log
// and for commands to rival processes. Heartbeat lasts as long as its stream or the term. A block
// report holds the store's read lock in short pieces, one piece of one chunkserver at a time.
// The first reports of a term share one pass over the chunk table, in such pieces too (infer.go).
package datanode
