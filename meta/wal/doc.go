// Package wal is everything between a command and "durable and applied": the write-ahead log, group
// commit, checkpoints and recovery, for one member of a Raft group. Package consensus decides what
// is logged and committed. What a command means is the Machine's business.
//
// # Words
//
//   - record: one command in the log, with its index and term.
//   - index: the position of a record; the first is 1, and there are no gaps.
//   - term: raised at every change of leader; 1 in a group that has always had one member.
//   - batch: the records that share one write and one sync.
//   - durable: synced, so that no crash can take it away.
//   - segment: one file of the log, master-<first index>.log.
//   - checkpoint: the Machine's state after one index, checkpoint-<index>.
//   - damage: bytes that were durable and are not what was written. Not damage
//     is a torn tail, the remains of a batch whose sync never returned.
//
// # Invariants
//
//   - A proposal is answered after its record is durable on a majority of the voters and applied
//     here (L7), or with Unavailable when its Leadership ends.
//   - Records are applied in order of index, each exactly once, one at a time.
//   - At most one batch is not yet durable, and it is the last in the log. Each
//     record carries the index that was durable when it was written: so recovery
//     tells a torn tail, which it cuts off, from damage, which it refuses (G8).
//   - After a failed sync of the log, or a write that failed for any reason but space, nothing
//     more is written to it: the group fails for good, and a new start reads what is there (L9).
//   - A full disk is met before a batch is written (room.go). The leader hands over if it can.
//     Otherwise essential commands use a reserve of prepared space, and wait in order when it is
//     used up; others are refused.
//     The group resumes by itself when there is room. Where overwriting needs space too (ZFS, or
//     btrfs after a snapshot) there is no reserve, and the batch that finds the disk full waits.
//   - A slow disk is measured and reported (speed.go). Only one that stops is a fault.
//   - A lack of file descriptors delays the log and does not end it (descriptors.go).
//   - The two newest checkpoints are kept, and the log from the older of them on;
//     with one checkpoint or none, the whole log. So one checkpoint may be
//     damaged and nothing is lost.
//   - A file appears under its name when it is whole and synced, and the folder
//     is synced before anything builds upon the name.
//   - A refused start changes nothing in the folder.
//   - Until Found is called, the directory has only formats that the first release reads.
//   - A vote is durable before it is cast, and a membership before it takes effect (member.go).
//     So is the commitment of a pinned command (Pinner). That of any other is stored within about a
//     second (commit.go).
//   - Records are saved before a leader overwrites them (discarded.go).
//   - A member that was removed, rolled back, replaced by a restore or has diverged never starts again.
//
// Nothing acknowledged is lost by a crash at any moment. What a disk loses of the
// last batch after it said that it was synced cannot be told from a torn tail.
//
// A group of one with a checkpoint and no log at all starts from the checkpoint, with a
// warning: that is how an operator goes on after losing the log. Whether records were
// lost is for the caller to find out (meta/internal/freshness).
//
// # Goroutines and locks
//
// The appender passes batches from the queue to Raft, and writes and syncs what Raft asks for; the
// applier applies what is committed, answers the proposers, and takes snapshots in between; the
// checkpointer writes these to disk; saveCommits stores the commit index; the ticker drives Raft's timers and never waits for the disk.
// For a sole voter, a proposer does the work of an idle appender, and either that of the applier.
//
// The order of locks is Group.appending, files, applying, memberFile; all are held across disk
// calls. Group.mu comes before the Node's lock. It, queue.mu and log.mu are never held over a call
// to the disk or the Machine.
//
// Propose blocks while the queue is full and until its batch is applied. A disk
// that hangs blocks Propose until its context ends.
package wal
