// Package accounts translates between the names and the IDs of users and groups.
//
// The programs are built without cgo, so on Linux package os/user reads only /etc/passwd and
// /etc/group. For all other accounts, such as those in LDAP, this package runs getent(1), which
// asks the host's name service.
//
// A Database's mutex is a leaf, and is held while getent runs.
package accounts
