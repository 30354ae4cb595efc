// Package errpaths puts a path into an error that names its file by number. The client's lower layers
// know only inodes and chunks, and the caller that has resolved a path knows the name.
//
// The package has no state and no locks.
package errpaths
