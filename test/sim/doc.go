// Package sim runs the real masters, chunkservers and clients in one process, in fake time, over a
// simulated network and simulated disks. Workers call the filesystem at random while rounds of
// overlapping faults happen. The seed also chooses whether 1, 3 or 5 masters start, how chunkservers
// share hosts, the pace of the workers, and whether clients use metadata write-back, which three
// seeds in four do. One seed in four is secure, with certificates that are renewed within the run.
//
// Four seeds in five have every feature on. The workers' files are then under a quota and the trash.
// Throughout the faults, they are snapshotted, cloned, mirrored, converted to other policies and
// rebalanced, the masters are backed up, and one worker's mount is restarted (background.go).
//
// # What is checked
//
//   - The workers' history is linearizable (G3, G4) and has no errors (G7, G8), except ENOSPC
//     from a full master disk. A call refused that way has no effect.
//     In every other run, the workers contend for files and the directories (sharing.go).
//   - A snapshot of the workers' files counts as a read in that history. A clone equals its snapshot,
//     the mirror ends equal to its source, and each backup can be restored (features.go).
//   - A reader that keeps a file open is told its size before another client's sync returns (shipper.go).
//   - In the end, all replicas of each chunk are equal byte for byte, and shards match their parity
//     (equality.go). Checksums cannot tell: the blocks of the archive and of one shared file all have
//     the same, and that file is overwritten while chunkservers are away (pages.go, resident.go).
//   - Synced data survives a blackout (G1, G2), also in files that were closed before their client
//     synced (closed.go). Every file can be read afterwards, and one that was replaced by a rename has
//     its old or its new content (replaced.go). Closed files survive a full master disk (fulllog.go).
//   - A client that was away overwrites nothing newer, cannot write under a lost lock, and loses
//     no write to a file that nobody else changed, whichever other client dies (pausescripts.go).
//   - What fallocate has reserved can be written on full disks, after all faults (reservations.go).
//   - Freeing the tail of a chunk takes nothing that is written there meanwhile (trims.go).
//   - The last write wins where writes replace data that is waiting to be sent (rewrites.go).
//   - A disk cache is never stale, whether or not its client is mounted and the writer lives to
//     commit (diskcache.go). In every other run, all mounts have one.
//   - Clients that race towards a quota reach it exactly, and keep what was accepted (quotas.go).
//   - A removed tree comes back from the trash whole, and an immutable file stays as it is (trash.go).
//   - A snapshot shows a chain of dependent changes by two clients at one point between its request
//     and its reply (relay.go). It never changes, not even in a blackout (snapshots.go).
//   - Each snapshot of a mirror's target equals one of its source, through kills, promotions and failing
//     back. That needs two clusters, so it has its own runs: go test ./test/sim -run Mirror -mirrors N
//   - A server started from a copied directory serves no old data and harms nothing (copies.go).
//   - After an outage of the whole site, restored disks and garbled sectors replace no better data,
//     in any order of return. These have their own runs: go test ./test/sim -run SiteOutage
//   - A restore from a backup mixes no files and keeps untouched ones whole (restore_test.go). It
//     loses acknowledged changes, so it has its own runs: go test ./test/sim -run Restore -restores N
//   - The cluster heals after each round. Repair ends with replicas on distinct hosts, and
//     rebalancing keeps them there (placement.go).
//   - In one run of three, chunkservers have two disks. One is drained or hangs during the faults,
//     and in the end all of those must drain completely (drains.go).
//   - Some runs end with a disk that stays dead, hung or read-only, perhaps during a drain. What can
//     be repaired is, even while it is written, and all reports agree with reads (brokendisks.go).
//   - In a nearly full cluster, background work leaves every chunkserver its reserve (crowded.go).
//   - The verdict of 'distrifs health' matches what is true, during and after each round (verdict.go).
//   - In one run of four, chunkservers stand in racks, and files under changing storage policies are
//     written while they are converted. They keep their contents, come to meet their policy, and
//     then survive the loss of a rack (archive.go). policies_test.go cuts the power at the steps of
//     a conversion; -stride 1 tries them all.
//   - The cluster makes changes while a minority of the masters is out (failover.go). A lock and an
//     open, unlinked file survive everything but a blackout (holder.go).
//   - A mount's successor keeps its acknowledged names and its open files, and unless its predecessor
//     has crashed, its locks (succession.go).
//   - Masters with slow disks elect a leader, and one that is slower than the others, or that only
//     they reach, hands over (slowdisks.go).
//   - A deposed leader answers nothing stale (partitions.go). No term has two leaders (observer.go).
//   - Masters are added, removed and replaced (membership.go).
//   - After each round the group is whole and has one leader. The members' state hashes agree, and
//     none is disqualified unless it was started from an older copy (group.go).
//   - A revoked client is shut out within a lease time, and a client stays inside its export
//     (security.go). A stranger gets no answer (stranger.go). Neither these nor a rotation of the CA
//     or a conversion (conversion.go) cause errors for others.
//
// A fault that may cause errors brings its own clients, files and checks, as an episode. Add such
// a fault that way: shortening it until no worker sees an error leaves recovery untested.
//
// # What is left out
//
// There is no kernel, so no page cache or mapping. A pause holds a client's links; its timers keep
// running. Faults that destroy data hit fewer chunkservers than there are replicas, and a stale master
// is reached by most of them at once.
// A frozen master loses its links, its disk, Raft's ticks and the clock that measures silence; its
// other timers keep running. The older copy of a member starts only after the others have committed
// something without it. Credentials are real files, which no fault touches. The members do not
// change during a conversion, and one of them outlasts each round, so that every client knows one.
//
// # How to run it
//
//	go test ./test/sim                        seeds 1 to 40, as make test does
//	go test ./test/sim -seeds 5000            so many seeds; -survey goes on after failures
//	go test ./test/sim -for 8h -timeout 0     new seeds for so long
//	go test ./test/sim -seed 4711             one seed; -log shows what the parts log
//	go test ./test/sim -masters 3 -v          always start with so many; -v shows totals of events
//	go test ./test/sim -secure                only secure clusters; -secure=false: none
//	go test ./test/sim -features              only runs with every feature on; -features=false: none
//	go test ./test/sim -racks                 only clusters with racks and storage policies
//	go test ./test/sim -cores 1               in one process, where -cpuprofile shows something
//	go test ./test/sim -faults pause,full     only these kinds of faults (see faults.go), or none
//
// A failing seed prints what was violated and the timeline of calls and faults. The same
// seed gives the same workload, the same faults at the same moments and the same delays; what
// happens at one and the same moment of fake time runs in the order that Go's scheduler
// and select choose, so a rare interleaving may need a few runs of its seed (-count).
//
// # Words
//
//   - endpoint: what the network knows by an address; machine: an endpoint with a disk and a
//     process. Machines whose addresses differ only in the port count as one host for placement.
//   - process: a master, a chunkserver or a client. It is killed by cutting it off from its disk
//     and from the network, and closing what then does no harm any more.
//   - power loss: the process is killed, and of its disk is left what was synced and a
//     random part of the rest.
//   - worker: an application, which makes one call after the other at one client.
//   - history: who called what, and what was answered, in the order of fake time.
//
// # Rules
//
// Nothing in a run knows the real clock. Nothing may wait with a sync.Mutex held by
// somebody who waits for fake time to pass, for that would stop it: a chunkserver's disk delays
// only its answers, and locks of the product are not held over the network.
package sim
