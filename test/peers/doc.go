// Command peers measures DistriFS beside MooseFS, GlusterFS and CephFS, and writes the tables and
// the chart that README.md, docs/PERFORMANCE.md and docs/bench/README.md show. `make bench-peers`
// runs it as root; see "Running the benchmarks" in docs/bench/README.md. The workloads are in
// internal/tools/workload.
//
// # Method
//
// Every server and client is on a host of its own: a network namespace on a bridge with no uplink.
// Each system keeps three copies, and has stock settings except where its file says otherwise.
//
// Only one system runs at a time. Each round starts every system afresh, and in another order. A
// figure is the median of the rounds. Nothing is measured twice in a round, and a workload that
// fails in any round has no figure.
//
// With -baseline, another build of DistriFS stands for the peers. All systems then run at once, and
// take turns in each workload.
//
// With -programs, the workloads are real programs that share files between two clients. A local
// directory runs them too, and is no peer. Trees of small files and databases on one mount follow,
// each with a table and a mean of its own. With -headline, only the rows of the README's table run.
//
// A full run in memory is followed by a run of sequential I/O on links of 1 Gbit/s, which compares
// DistriFS with the link and not with the peers. The option -rate starts only that run.
//
// # Disks
//
// With the first argument "disks", which is `make bench-disks`, each chunkserver has a loop device,
// and the figures are the kernel's counts of its requests (diskrows.go). Every figure starts from a
// new system. A control group throttles the devices. In its version 1, that leaves out the kernel's
// own write-back. This run only prints its tables.
//
// # Cleanup
//
// The program runs itself again as the init process of new PID and mount namespaces. When that
// process ends, for whatever reason, the kernel ends the servers and removes their mounts and
// hosts. The outer process then removes the stores, unless it got SIGKILL. Between systems, the
// inner process kills the processes on its hosts by pid.
//
// # Results
//
// A run saves its samples as JSON after every measurement. Rendering reads only that file, so the
// tables can change without measuring again.
package main
