// Package cluster runs whole clusters for tests: masters, chunkservers and mounts
// as real processes on loopback, to be stopped, killed, paused and started again.
//
//	func TestMain(m *testing.M) { cluster.Main(m) }
//
//	func TestSurvivesAKill(t *testing.T) {
//		c := cluster.Start(t, cluster.Options{ChunkSize: 1 << 20})
//		m := c.Mount()
//		c.Shell(m.Path, "echo hello >file")
//		c.Chunkservers[0].Kill()
//		c.Shell(m.Path, `test "$(cat file)" = hello`)
//	}
//
// # Words
//
//   - process: a server or a mount; it keeps address, folder and log from run to run.
//   - job: a process that works on a mount: a command, a shell line, or a function
//     of the test binary itself (Register, Cluster.Job).
//
// # Invariants
//
// The test's own process never touches a mount: a syscall on a mount that hangs
// cannot be given up. Jobs do, and are killed when their time is over.
//
// Nothing waits for a fixed time. Everything waits for a condition, with a limit
// that only a fault reaches.
//
// Leases and sessions last long by default, so that a busy machine changes no verdict (timers.go).
// A test that needs short timers sets them in MasterArgs, and calls testsize.Timers.
//
// test/run builds the programs under test once for all packages, and they check their invariants.
// Its race steps repeat some tests with the race detector (RaceEvery, WithRaceDetector). Without
// test/run a test binary builds its own programs, with the race detector if it has that itself.
// A data race or a panic in any log fails the test. Every process is ended at the end of
// its test, by its own pid; if the test binary itself is killed they die with it.
//
// No process reads or writes the machine's default credentials: each has a location of its own.
//
// # Background activity
//
// With DISTRIFS_TEST_BACKGROUND=100ms, every cluster has a quota and the trash on its root, and an
// administrator takes snapshots, clones them, mirrors them to a second cluster, changes quota and
// policy, rebalances, takes backups, transfers the leadership and restarts the mounts, with that pause
// between commands. None of this is a fault. So the test must pass as it is, each command must
// succeed, and no log may report a loss. A test's own faults suspend the last two checks, and end the
// activities that would change their effect (spares.go).
//
// # Concurrency
//
// Cluster's own methods are for the test's goroutine. Methods of Process and Job may
// be called from any.
package cluster
