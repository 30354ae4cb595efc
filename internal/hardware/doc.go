// Package hardware finds what a directory is stored on, so that 'distrifs health' can tell which
// replicas would be lost together.
//
// It follows partitions, subvolumes, device mapper and loop devices down to whole disks. A RAID
// array counts as one disk. What a hypervisor or a storage network shares is invisible to it.
//
// There are no locks. Of resolves a path, so it blocks while the directory's disk hangs.
package hardware
