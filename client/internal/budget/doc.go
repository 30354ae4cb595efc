// Package budget shares a fixed number of bytes among accounts so that a stuck account cannot
// starve the others. A plain semaphore would let one file whose chunkservers are unreachable take
// the whole write buffer and block every other writer.
//
// # Invariants
//
//   - All accounts together never hold more than the pool's size.
//   - The last quarter of the pool goes only to accounts that hold nothing, so an account that
//     releases what it acquires keeps making progress.
//   - Waiters are served in order of arrival, skipping those that do not fit.
//
// # Locks
//
// Pool.mu is a leaf. It also guards the pool's accounts.
package budget
