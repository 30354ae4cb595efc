// Package hosts implements 'distrifs hosts', which lists, services, upgrades and retires whole hosts.
//
// The cluster stores nothing about hosts. They are derived from the leader's status (host.go), and
// each task is built from maintenance, decommissioning and the operations on masters and identities.
// What a task may do is decided by pure functions of a view (safety.go, identities.go).
//
// Invariants:
//   - A task derives what is left to do from the cluster, so it can be repeated at any point.
//   - Maintenance marks the host that is out. It is set before the last check, so two commands that
//     race do not both go on.
//   - An identity that something on another host is seen to use is never revoked.
//
// The package has no locks.
package hosts
