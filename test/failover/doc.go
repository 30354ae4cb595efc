// Package failover tests a group of masters with real processes and mounts: what programs see
// when the leader is lost, what a master with a bad disk does, and the operator's runbooks.
//
// A busy machine causes elections of its own, so no test assumes that a leader stays.
package failover
