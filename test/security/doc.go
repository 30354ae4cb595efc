// Package security tests secure clusters with real processes: the commands as users type them, the
// conversion of an open cluster, and what each role may do.
package security
