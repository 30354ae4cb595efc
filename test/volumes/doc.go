// Package volumes tests what can be set on a volume, with real processes and mounts, through the
// commands and system calls that users have:
//
//   - quotas, and the trash with the removal of trees at the master and the flags of chattr;
//   - snapshots, their diff, clone and restore, and what a master's backup gives after those;
//   - storage policies: erasure coding, racks and labels;
//   - all of these at once, as the background activity of test/cluster, which programs must not
//     notice.
//
// Only the tests of clone and restore use the race detector. test/chaos takes erasure coding through
// it.
package volumes
