// Package workload measures a mounted filesystem. `distrifs bench` and test/peers both use it, so
// users run the same workloads as the published benchmark.
//
// A workload sees only directories: one for each mount, all leading to the same directory of the
// filesystem. It leaves its files there for later workloads to reuse, and the caller removes them.
// Elsewhere it writes only the temporary source of a tree. A workload creates the files that it
// needs if an earlier one has not, so any selection works in the order of All.
//
// The data workloads are sections of the job files in fio/, which fio can also run directly.
//
// Workloads on several mounts verify what they read, and return ErrStale instead of a figure if
// data is stale or lost. A file that one mount hands to another must be correct at once. The check
// after a workload waits for attribute caches to expire, as other filesystems have them by default.
//
// Measure blocks on the filesystem. It notices a cancelled context between system calls, and
// returns only after its goroutines and child processes have ended.
package workload
