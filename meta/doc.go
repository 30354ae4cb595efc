// Package meta is the master. It serves the namespace, attributes, chunk locations, leases and
// locks to clients, tracks the chunkservers, and keeps every chunk at its number of replicas.
//
// # What lasts and what does not
//
// A Master holds what lasts as long as the process: the configuration, the gRPC server, the streams
// to other masters and the store, which is the replicated log and the state it produces. Everything
// else belongs to one term of leadership (term.go): sessions, opens, leases, locks, the presence of
// replicas, work queues and background loops. A term begins when this master becomes the leader
// (lead.go). It logs a new epoch and is built from the store alone; clients and chunkservers then
// restate the rest. A failover is therefore a restart without loading.
//
// gate.go admits connections. rpctable.go has one row for each RPC, with its roles, audit text,
// handler, confinement to an export and chunk tokens. authorize.go checks each call against its row,
// and serve.go runs the row in the current term. The handlers are in service_*.go, by topic. A
// mutation takes its slot, is admitted once conflicting leases are released, is logged, and builds
// its reply together with the leases that it grants (request.go).
//
// # Packages
//
// A package imports only those above it. Except for wal, leases, locks and registry, they are in
// meta/internal. Each states its own invariants.
//
//	event       the log lines that operators see as events
//	consensus   Raft, the leader lease and handovers, without disk or network
//	wal         write-ahead log, group commit, checkpoints, recovery
//	state       the deterministic state machine: namespace, chunks, logged sessions and chunkservers
//	leases      the lease table, without locks or goroutines
//	locks       the file lock table, likewise
//	registry    liveness and free space of chunkservers, presence of replicas, placement
//
//	task        background goroutines that stop together
//	wire        conversions and helpers for RPC handlers
//	store       log and state behind one lock
//	peer        streams between masters; nothing below outlasts a term
//
//	security    identities, join tokens and the CA
//	membership  admitting, promoting and removing masters
//	freshness   epochs, and detection of a stale master directory
//	feature     the cluster's feature level
//	aging       ages that do not depend on the wall clock
//	timeouts    the timeouts that a successor must wait out
//	session     sessions, request slots, opens, tombstones
//	coherence   admission of requests, lease grants and recalls, file locks
//	writeback   streams of metadata write-back
//
//	health      pure decisions about a chain
//	chunklock   one party at a time per chunk
//	command     commands to chunkservers
//	chain       chain replacement, resync, fencing, copy-on-write, length recovery
//	repair      re-replication, moves and rebalancing
//	gc          orphaned inodes, unused chunks, replica deletion
//	reconcile   matching chunkservers to a state that was restored from a backup
//	datanode    registration, heartbeats, block reports, safe mode
//	admin       status, fsck and operator requests
//	trash       listing, restoring from and purging the trash
//	treeremoval removing a directory tree in steps
//	mirror      the records of mirrors
//
//	backup      the backup format, scheduled backups, restoring a directory (in meta)
//
// # Invariants across packages
//
//   - No mutation is answered before a majority has it (G2). Write-back that is only reported as
//     received stays with its client until then. No chunkserver is told of a version before that is
//     durable (L1).
//   - Soft state follows the log inside Apply, before any reader sees the change (term.applied).
//   - A request runs at most once: its slot is held while it runs, and the log keeps its reply.
//   - A request takes effect only after other sessions have released the leases that conflict with
//     it, and a reply describes the same state as the grants that it carries.
//   - Write-back is accepted only under exclusive leases, and is applied before they are freed.
//   - A session's end is logged, and its chunks are queued for fencing, before its leases and locks
//     are freed (endSession). No reply gives chunk locations to a session that has ended.
//   - The grace period of a term lasts until every logged session has resumed or its end is logged.
//     Meanwhile no orphan is reaped and nothing is granted that an absent session may hold.
//   - An orphan is reaped only if no client has it open, or holds or owes a lease on it.
//   - A chunk's version is raised only under its chunk lock, by compare-and-set (L3), and never to
//     a chain of fewer than min-replicas (L4).
//   - A replica is deleted only if this log has freed its chunk, or if the chain has all its good
//     replicas without it (G10, L2).
//   - A master that a peer has shown to be stale serves only Status.
//   - A restored master serves no client until every chunkserver has reported or is written off.
//   - Log and checkpoints use no format above the cluster's feature level.
//   - A call runs entirely in one term, whose proposals fail once its leadership has ended.
//   - No reply, error or stream message leaves unless this master still led after producing it
//     (inTerm, streams.go).
//
// # Lock order
//
// A package takes only its own locks. These may be held while blocking:
//
//  1. the request's slot
//  2. a reflink announcement; an open that waits for one holds only its slot
//  3. a lease claim
//  4. name locks (names.go), or chunk locks, that of a reflinked chunk before that of its copy
//  5. the mutex of admin's chunk counts, across a scan
//
// The mutexes below are never held while waiting:
//
//  6. the store's lock: read by handlers, written by Apply, never taken twice
//  7. coherence.Locks, then coherence.Leases, then session.Table, then a session.Feed
//  8. session.Tombstones, then chain's fencing queue
//  9. datanode.Capacity, then registry.Registry, then repair's queue
//
// All other mutexes are leaves, including Master.mu and the clock that 7 and 9 read.
//
// # What blocks
//
// Reads wait for conflicting leases, and for the log only if a file's length must be recovered.
// Mutations also wait for the log's sync, with their slot held. A request that waits for a file
// lock holds nothing. Chain changes wait for chunkservers, for a bounded time. Stream handlers end
// with their stream or their term. Replies wait while the leader lease is being renewed. Closing a
// term waits for its handlers, but the next term does not wait for that.
package meta
