// Package reach finds chunkservers whose heartbeats arrive but whose data does not, as with a wrong
// MTU or a blocked data port. Other chunkservers, the witnesses, probe each one now and then, and at
// once when a chain with it has failed. The verdict goes to the registry, and lasts for one term.
//
// # Invariants
//
//   - A complaint only starts probes, because the accuser may be the faulty one (L4).
//   - A chunkserver is condemned only if several witnesses fail to reach it, repeatedly, while they
//     reach each other in a third of the time and its heartbeats continue. A faulty witness, a
//     single broken link, and a cluster that is slow everywhere therefore condemn nobody. Neither
//     does a cluster with fewer than three chunkservers.
//   - It is trusted again once most witnesses have reached it for a probation, which doubles with
//     each relapse.
//   - No safety rests on a verdict: package health never gives up the last good replica for it.
//
// # Locks and blocking
//
// There are no locks. The records belong to the goroutine of Run. Expose blocks for one round.
package reach
