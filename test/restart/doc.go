// Package restart tests that a mount survives upgrades and crashes of its processes.
//
// Its tests hold files open in the test process. They do not run in parallel, because starting any
// program would close, and so flush, those files.
package restart
