// Package mounts reads the kernel's table of mounts. It tells what is mounted where without touching
// the mounts, so one that hangs or is dead holds nobody up. It also unmounts, as root or through
// fusermount3. It has no state and no locks.
//
// # Words
//
//   - table: the mounts of this process's namespace, in the order in which they were mounted. Others are not seen.
//   - device: what the kernel knows a mounted filesystem by, "0:57". It may be mounted at several places.
package mounts
