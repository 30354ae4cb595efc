// Package power cuts the power of whole sites whose servers use real filesystems.
//
// A site has three masters, a mount with a disk cache, and three chunkservers with two disks each,
// so that none is spare. Sites with odd seeds have two more, which are also a fast tier. A site uses
// TLS, a quota, the trash, snapshots, erasure coding and a mirror.
//
// Each disk is ext4, XFS or btrfs on a loop device with a volatile write cache (device_test.go).
// After a cut it has what was flushed, and a seeded subset of the 4 KiB blocks that were written
// since. Blocks are never torn; test/sim does that.
//
// Each cut is aimed at a resync, a repair, an erasure conversion, a disk move, a reflink (on ext4, the
// copy in its place) or a checkpoint (aim_test.go). The test provokes the operation, and cuts in a
// seeded flush of the server concerned. That flush is held while the goroutine profiles confirm that
// the operation is under way, and the test fails if they never do. The servers return in any order,
// some only after the master has given up on them, and sometimes into a second cut.
//
// Programs (programs_test.go) work until the cut, and print each acknowledgement to a file outside
// the site. When the power is back:
//
//   - health becomes OK before anybody has touched a file, except that ext4 lacks reflinks;
//   - every file can be read, also in snapshots and the mirror's target;
//   - everything acknowledged is there, and so is everything that was read after an earlier cut;
//   - a file that is replaced or saved in place has its old or its new content;
//   - a new file, a log or a log's copy may lack its unsynced end, but has no byte that nobody wrote;
//   - fsck --compare finds nothing.
//
// The seed fixes the aims, the filesystems, the programs' steps and the order of return, but not the
// scheduling. Site i uses the seed plus i, so it can be repeated alone. Sixty cuts cover every aim on
// every filesystem:
//
//	make test-power CUTS=60 SEED=1 SITES=6
//
// The tests need root, and run in a mount namespace of their own.
package power
