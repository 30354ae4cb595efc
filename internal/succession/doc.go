// Package succession is the state that one worker process of a mount leaves to the next.
//
// A Store lies in shared memory, which package keeper holds while workers come and go. A worker keeps
// it current while it serves, so a successor can continue after a crash. A worker that is replaced in
// an orderly way adds a Handover. fusefs/README.md describes both ways.
//
// # Invariants
//
//   - One process writes at a time, and it may be killed between any two stores. So a record counts
//     only once its key is set, and a Cell changes with one store.
//   - A successor may be a later release, or 0.5.0. Layout 1 (store.go) may gain marks, fields
//     and tables that others can ignore; any other change needs a new Version.
//   - The memory is sparse. Freed records are reused first, so its size follows the peak use.
//
// Table.mu is a leaf. Nothing blocks. A nil Table or Cell stores nothing, for a mount without a keeper.
package succession
