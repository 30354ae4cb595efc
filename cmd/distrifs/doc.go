// Command distrifs runs a cluster on one machine, administers any cluster, and works with files
// without a mount.
//
// This package only assembles the command tree and its global flags. The commands are in internal/:
//
//	installation    setup, built on security
//	local cluster   local, built on supervisor, localauth, clusterdir, proc, logfile, mountpoint
//	file commands   files and transfer, built on endpoint
//	administration  inspect, admin, security, policy, fsck, backup, bench
//
// They share credentials (login), connections (control, remote) and formatting (output, render). No
// package that implements commands imports another.
package main
