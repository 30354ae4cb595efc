// Package faults takes servers and disks away from clusters of real processes. It checks that chunks
// are repaired, what programs see when the leading master is lost, and the operator's runbooks.
//
// A busy machine causes elections of its own, so no test assumes that a leader stays. Only the tests
// of a group of masters use the race detector; test/crash and test/chaos take repair through it.
package faults
