// Package nodetest gives tests a real store and registry with fake chunkservers, but no master. It
// must be used inside a testing/synctest bubble.
package nodetest
