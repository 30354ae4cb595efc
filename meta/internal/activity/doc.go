// Package activity keeps what operators see of the recent past: the load by session and operation,
// a few minutes of its history, the chunkservers' clocks and events. Events are operators' actions
// and notable log lines, in the words that package event gives them. The masters pass them to each
// other. Nothing here is logged or affects a decision of the master.
//
// # Invariants
//
//   - A Meter counts by session only for live sessions, and forgets one with the first sample after
//     its end. Operation names come from the master, never from a peer.
//   - The history and the events have fixed lengths.
//
// # Locks
//
// Meter.mu is held while calling Clients, so it comes before the session table's lock. Events.mu
// is a leaf. Nothing blocks.
package activity
