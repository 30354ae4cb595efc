// Package repair keeps every committed chunk at its policy's number of good replicas, and moves replicas
// that are in the wrong place. A Scheduler lives for one term of leadership; what operators have
// requested is in the log, so the next term resumes it.
//
// Scans queue the chunks that can be helped, the ones with the fewest good replicas
// first, then those whose policy has been raised, and moves last. A job on one chunk is one of these:
//
//   - A resync of lagging members, or block-level repair if all replicas are corrupt. These run in
//     safe mode too, because the chunk is unusable until then.
//   - A resync at the next version, if a write failed in mid-chain and its writer did not react.
//   - A copy. The next version is logged with the new members, the sources are resynced at it, and
//     the new members copy from them. Meanwhile readers use the sources and writers wait. A failed
//     copy leaves a member without a replica, which the next scan finds.
//   - A move: a copy, after which the old members leave the chain. Package gc deletes their
//     replicas.
//   - A conversion, or work on shards, which package coding plans.
//
// A job is background work, which chunkservers pace, unless its chunk is unreadable or writers wait
// for it. It is promoted as soon as anything waits for the chunk's lock.
//
// A change of tier is a move (tiers.go).
//
// # Scans
//
// No periodic work costs by the size of the chunk table. The table is divided into regions, and a
// ledger keeps the counts of each region and their sums, which answer Census. A scan visits regions
// for these reasons, each with a bounded effort (survey.go):
//
//   - The state or the registry has reported a change to one of its chunks.
//   - A chunkserver has come, gone or changed its site. That begins a sweep of all regions.
//   - It has work of the highest rank, with which the queue is refilled.
//   - It has unsettled chunks, whose work may depend on time, clients or free space.
//   - It is one of the few that each periodic scan patrols.
//
// A chunk is settled if its members are regular (registry.Sift) and it is as its policy wants it.
// A visit passes over those quickly. Whatever can unsettle a chunk must be reported as a change, or
// make topologies differ; while invariants are checked, the patrol fails if it was not.
//
// # Invariants
//
//   - A chunkserver takes part in at most Config.Streams copies, each at its share of Config.Rate.
//     Copies of small chunks count for a fraction of one.
//   - A move never lowers the number of good replicas, except by one in a chain of the maximum
//     length. Rebalancing, relocation and trimming never cost a chunk a label, host or rack that it
//     needs.
//   - Copies leave every chunkserver its reserve, except the second copy of a chunk with only one.
//   - The trash gives way only to a repair that some chunkserver would take if it had space, and
//     only when that has waited for an hour and no chunkserver has left within it.
//   - A sole source is verified before other members are dropped for it. Absent ones are dropped
//     only after it has been copied.
//   - Only dependable replicas count (package registry). A chunk that is left only on failed disks has
//     none and so comes first. It is copied without a write to those disks (chain.Manager.Rescue).
//   - Writes postpone a repair or a drain for a bounded time. A move of a degraded chunk ranks as a
//     repair.
//   - A replica newer than the log is never overwritten.
//   - A chunk whose replicas differ (package scrub) is repaired, but not moved or encoded.
//   - Copies and moves keep the versions of a chunk that snapshots hold together (families.go).
//
// # Locks and blocking
//
// A job holds its chunk's lock, except for a pre-copy and those of package coding. The scheduler skips a locked chunk rather
// than wait. The survey's mutex comes before the store's lock, and is held for one scan's visits. The
// mutexes of the queue and of the changes are leaves, taken inside the store's and the registry's
// locks. Only Run and Scan block.
package repair
