// Package replica reads chunks from chunkservers. It chooses the replica, hedges slow reads, reads
// replicas on this host directly, and reports corrupt ones.
//
// A read goes to the replica with the best recent latency and the fewest reads in flight. If that
// takes unusually long, a second replica is asked too and the first reply wins, so a hung server
// costs the hedge delay rather than a timeout. If both fail, the remaining replicas are tried. The
// caller retries with a new location when none is left.
//
// Sequential reads choose once for each 16 MiB of a chunk, so that one disk serves them without
// seeks. They choose again if that replica fails or loses to a hedged read. Each reader of the same
// range makes its own choice.
//
// An erasure-coded chunk is read from its data shards, with one request to each. Shards on servers
// that have failed or been slow recently are decoded from the others instead (package erasure).
//
// # Short-circuit reads
//
// A chunk that is read repeatedly and has a replica on this host is read through a file descriptor
// passed by its chunkserver (package loan). That returns current data because:
//
//   - The descriptor is obtained, and the chunk's version thereby confirmed, after the inode's
//     lease was granted. It is used only under that lease generation and at that version, so no
//     other client writes to the file. Without a lease there are no short-circuit reads.
//   - This client's own writes are served from its buffers until the whole chain has them. By then
//     the local replica has them too, or the chain was replaced and the version has changed.
//   - A failed write may leave unacknowledged bytes in a replica, so the caller must then Forget
//     the file. A chunkserver passes descriptors of consistent replicas only.
//
// Any failure falls back to a normal read, starting at the suspect replica so that its chunkserver
// detects the damage.
//
// # Locks
//
// The mutexes of the health table and the descriptor table are leaves. Methods that take a context
// block on chunkservers.
package replica
