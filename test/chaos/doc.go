// Package chaos has all goes wrong that can, one fault after the other, with a cluster of
// real processes on which programs work through real mounts: servers are killed and
// stopped, disks are filled or slowed, chunk files are damaged, hosts are parted in one direction or
// in both. None of the programs may see an error or a wrong byte, and nothing that was
// acknowledged may be lost.
//
//	make chaos T=10m SEED=1
//
// prints a timeline: when what happens to whom, how long it takes until all replicas are there
// again, the longest system call of a program meanwhile, and how many bytes were verified so far.
//
// Without -chaos.time, a run has a fixed number of faults: those of identities and policies, and then
// -chaos.faults of the plan. It prints the kinds that it left out.
//
// With -chaos.masters 3, as in make chaos, each master shares a host with a chunkserver, "the
// master" is the leader, and the faults of masters_test.go are added.
//
// The chunkservers are in three racks. One worker's files are replicated, one's are erasure-coded
// as soon as they are closed, so that writes race with encoding, and one's keep changing their
// policy (policies_test.go).
//
// A chunkserver gets a second disk, which dies or hangs, returns, and is pulled (baddisks_test.go).
//
// The workers' mounts are restarted under them. The worker process of a third mount is killed, where a
// program may get EIO, but loses nothing that it has synced (mounts_test.go).
//
// The workers' mounts have disk caches, whose files are damaged too (diskcache_test.go).
//
// Throughout, snapshots are taken of a directory in which two mounts make a chain of dependent
// writes. Each must show one point of that chain, and never change (snapshots_test.go).
//
// Every feature is on where the workers write: a quota, the trash, snapshots, clones, a mirror,
// changes of policy, rebalancing and backups (features_test.go). Masters are added and removed.
//
// Real programs work there too, through both mounts (programs_test.go): SQLite in WAL mode, git, and
// ext4 in an image on a loop device. Each must keep all that it has acknowledged, and pass its own
// consistency check.
//
// All whole blocks that the workers write have the same CRC-32C. The run ends by comparing the
// replicas' files byte for byte, and the shards with their parity (replicas_test.go).
//
// TestBystander has a smaller cluster, whose processes have 256 MiB each, and three faults of its own:
// blocked logs, a leader that keeps pausing, and a user who takes all that it gets (runaway_test.go).
// Another user's work must go on without an error, and at half its speed or more.
//
// # Words
//
//   - fault: one thing that goes wrong, from its beginning until it is undone. Of each kind
//     (kinds_test.go) there is one before there is a second of any.
//   - plan: the faults of a seed, in order (plan_test.go). How fast it is gone through depends
//     on the machine: nothing is missing any more when the next fault begins.
//   - stage: the cluster and its workers (stage_test.go).
//   - worker: a program that knows what each byte of its files has to be (worker_test.go).
//
// # Invariants
//
// At most one chunkserver or one rack is faulty at a time, unless nothing is lost by the
// fault: a killed process leaves what it acknowledged in the page cache of its machine.
//
// Each host is a network namespace (test/cluster); without root nobody is parted, no disk is filled
// and no image is mounted, and the timeline says so.
package chaos
