// Package registry is what the master knows of its chunkservers: who is alive,
// which replicas they confirmed, what they were ordered to do, and where a new
// chunk goes best. All of it is soft state, rebuilt from registrations, heartbeats
// and block reports after every start of the master; nothing here is logged.
//
// # Words
//
//   - good replica: on a live chunkserver of the chunk's chain, at the current
//     version, neither unclean nor corrupt, and not accused by a reader.
//   - dependable: a sound replica or shard that a live, reachable chunkserver has reported on a
//     working disk. Only those count as redundancy; others may serve as the last copy.
//   - presence: a byte for each chunk slot whose bit i says that member i of the
//     chain has a sound replica of the current version.
//   - strays: all else that a chunkserver holds: replicas of another version,
//     unsound ones, replicas of chunks whose chain it is not in or that are gone.
//   - known: a chunkserver whose block report has been complete since it
//     registered with this master. Of others, absence of a replica means nothing.
//   - presumed: a replica that the log implies, on a chunkserver whose first report of the term
//     is outstanding, or that has yet to report a chunk that was assigned before it registered and
//     committed since. Clients may try it; it never counts as good.
//   - arrival: the registration of a start of a chunkserver. What an earlier start of it has
//     told a client says nothing of the present one.
//   - doubt: a replica that counts as held and that a report lacks which may be older.
//   - unreachable: alive, but other chunkservers cannot exchange data with it (package reach), or
//     its block report is overdue.
//   - regular: a chunk whose members call for no attention (sift.go).
//   - order: a command to a chunkserver that waits for its result.
//
// # Invariants
//
//   - For each chunkserver and bucket, digest and count are those of exactly the
//     replicas in presence and strays, so a report that agrees changes nothing.
//   - A replica counts only on the word of its chunkserver or its writer. A digest that equals the one
//     that the log implies is such a word (infer.go).
//   - A message that is not newer than what is known changes nothing (L5): it is
//     compared by incarnation, sequence, and for reports bucket by bucket.
//   - A chunkserver is placed upon, and given orders, only while its stream stands.
//   - Every new replica or shard goes where its Rule is best followed, among the chunkservers that
//     can take it, and never to one without the rule's label. Topology judges by the same Rule.
//   - A background copy leaves its target the reserve for writers, unless it asks to use it.
//
// # Time
//
// There is no goroutine here and no clock but the function given to New. Tick
// declares the dead.
//
// # Locks and blocking
//
// Registry.mu protects everything and is a leaf: nothing is called with it held but
// the Chunks view that a caller passes in, which must not take locks, and the watcher. Only
// Order blocks, until the result is there, its context ends or the stream breaks.
package registry
