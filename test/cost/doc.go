// Package cost holds the tests that bound what client calls cost: RPCs, data frames, syncs, bytes
// and allocations. It has no code of its own.
//
// The tests run the real master, chunkservers and client in one process, with the options of
// distrifs-mount, on in-memory disks and connections. They run in fake time, so no timeout or hedged
// read fires because the machine is slow, and they measure counts, never durations. A change that
// raises a limit must say why.
package cost
