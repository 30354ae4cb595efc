// Package mirror keeps a volume of one cluster equal to the snapshots of a volume of another. It is a
// client of both, and keeps no state: each master has a record of its end (pb.Mirror).
//
// A round has these steps:
//
//  1. It takes a snapshot of the source, which the source's record holds beside the common one.
//  2. It notes the round in the target's record, and applies the diff there (package treesync). The
//     record follows its position. If a diff would not do, it compares the trees instead (heal.go).
//  3. It takes a snapshot of the target, and records the two as the common ones, at the target first.
//  4. It deletes what is no longer needed.
//
// Invariants:
//   - Without a round in its record, the target's live tree has the inodes of its base snapshot.
//     A round is resumed while that gets further. Otherwise the next one compares the trees. Only a
//     promotion rolls one back.
//   - The source holds the snapshot that the target's base equals, unless a master has been restored.
//     Its record's SourceUuid names the target's snapshot that its own base equals.
//   - The base stays until a round has completed, and no round completes with data that it could not
//     read. If the base may be the only copy of something, a snapshot that is never pruned keeps that.
//   - Only the target's record and the names that the mirror chose there decide which of the target's
//     snapshots are deleted. One is added only by a completed round.
//   - No round is open to users at the target where the source's snapshots are closed (access.go).
//   - A volume with data becomes a target only if the two records say that it was the source, and that
//     the other has been promoted since. Failing back changes both, so it is not repeated.
//     It is refused while the former source is in use (failback.go), unless Options.ForceFailback is set.
//     Only Options.UndoPromotion makes a promoted volume the target of its old source.
//
// A link belongs to one goroutine, which lends the target's record to treesync during step 2.
package mirror
