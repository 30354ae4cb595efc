// Package authtest issues credentials to tests that have no master. It has no locks.
package authtest
