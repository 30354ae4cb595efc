// Package warmup defines the ioctl by which 'distrifs warmup' has a mount fill its disk cache. On a
// file that is open for reading it concerns a range of that file. On a directory, or with no length,
// it only describes the cache.
//
// The package has no state.
package warmup
