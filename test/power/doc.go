// Package power cuts the power of whole sites whose servers use real filesystems.
//
// A site has three masters, five chunkservers and a mount with a disk cache, each on its own ext4 or
// XFS loop device. It uses TLS, a quota, the trash, snapshots, tiers, erasure coding and a mirror. A
// cut stops every process, shuts the filesystems down without a flush, and kills the processes. The
// disks then have only what had reached the loop devices. Sectors are never torn; test/sim does that.
//
// Programs (programs_test.go) work until the cut, and print each acknowledgement to a file outside
// the site. When the power is back:
//
//   - health becomes OK before anybody has touched a file, except that ext4 lacks reflinks;
//   - every file can be read, also in snapshots and the mirror's target;
//   - everything acknowledged is there, and so is everything that was read after an earlier cut;
//   - a replaced file has its old or its new content, and an unsynced one is absent, short or whole;
//   - fsck finds nothing.
//
// The seed fixes the filesystems, the programs' steps, the number of steps before each cut and the
// order of return, but not the scheduling. Site i uses the seed plus i, so it can be repeated alone.
//
//	make test-power CUTS=200 SEED=1 SITES=6
//
// The tests need root, and run in a mount namespace of their own.
package power
