//go:build race

package testsize

// Race is true in builds with the race detector.
const Race = true
