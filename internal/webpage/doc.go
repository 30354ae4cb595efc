// Package webpage serves the master's read-only web page. The files in static/ are embedded. Its
// script polls api/state, which carries everything it shows, the charts included.
//
// # Invariants
//
//   - Nothing here changes the cluster, and the page loads nothing from elsewhere.
//   - Text from peers reaches the document only as text nodes. The Content-Security-Policy forbids
//     inline scripts and, with Trusted Types, the parsing of strings as HTML. Charts hold only numbers.
//   - A secure cluster reveals its state only to a browser that has logged in, over TLS or
//     loopback, while the identity that issued the login is valid. Only hashes of codes and tokens
//     are kept, in memory, and the masters share those of tokens.
//   - A token is no cookie, so no other port or site can make use of it.
//   - A reply lists every host in brief, but a bounded number of servers, clients and events.
//   - The paths of locked files and the names of processes reach only an administrator's login. Without
//     a login, what users have named is shown by its id, and a client by its host (names.go).
//   - However many browsers poll, the status scan and the listing of locks each take at most about a
//     tenth of one core.
//
// # Locks
//
// Page.scanning is held across Cluster.Status, so that one scan serves all. The mutexes of the
// logins and of the locks are leaves.
package webpage
