// Package accounts translates between the names and the IDs of users and groups.
//
// It runs getent(1), which asks the host's name service, such as LDAP. Without cgo, package os/user
// reads only /etc/passwd and /etc/group on Linux.
//
// A Database's mutex is a leaf, and is held while getent runs.
package accounts
