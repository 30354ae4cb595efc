// Package treesync makes a live directory tree equal to a snapshot, by applying a diff. It acts as
// root. A volume lock keeps other writers out of the tree. Within a cluster it reflinks all data,
// and a Transfer sends the blocks that differ from another. That reflinks what the target has
// already (share.go), and makes holes of long runs of zeros.
//
// Invariants:
//   - A name is added after its ancestors. A directory's new parent is then already in its final
//     place, so no order of renames can form a cycle, and no staging directory is needed.
//   - A file that both trees have keeps its inode, unless it must cross the boundary of a volume.
//   - A file's data is replaced in place, so it is never emptied on the way.
//   - A new inode gets its owner and, within a cluster, its storage policy before any data or entry.
//     One that exists keeps its policy.
//   - A restore checks the net change of usage against the quotas first. They do not apply to its steps.
//   - A restore changes no file that is open for writing (writers.go).
//   - After an interruption the tree is valid but mixed. Within a cluster, the diff from a new
//     snapshot of it completes the work.
//   - A Transfer is planned from snapshots alone, so every attempt has the same steps. The live tree
//     shows which names have been changed. Only a saved Position says which data is durable; sizes and
//     times are never taken for that.
//   - A Mend (mend.go) needs no diff, and takes data for equal only by its SHA-256, or if both masters
//     say that it is as in the common snapshot. It never puts zeros for data that it cannot read.
//   - What a Transfer has sent and no Position could cover yet takes the link about twice SaveEvery
//     (window.go).
//
// One goroutine owns all maps, and waits for each wave of changes to existing names (waves.go). Other
// workers only create or rewrite single files. A step waits for its origins, then for its turn to copy
// data, and then for the window, but never for that while it keeps the ledger from syncing. The
// mutexes of the plan, the ledger, the window, the flags and a lossWatch are leaves.
package treesync
