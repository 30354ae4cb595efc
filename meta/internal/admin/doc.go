// Package admin serves the operator's requests about chunks and chunkservers: status, fsck, the
// files that have some chunks, decommissioning, maintenance and rebalancing. A Service lives for one
// term of leadership.
//
// Nothing here can lose data. Operate only logs a request, which package repair carries out, and
// fsck deletes only what the garbage collector would. A replica that an operator overrules goes to
// the quarantine.
//
// # Locks and blocking
//
// Status takes its chunk counts from package repair. Operate scans all chunks: do not call it at a
// high rate. Fsck holds a frozen state, may pause for a few seconds, and skips chunks whose lock is
// taken.
package admin
