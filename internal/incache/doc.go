// Package incache brings bytes that somebody looks at next into the processor's cache.
// It has no state, no locks, and nothing in it blocks.
package incache
