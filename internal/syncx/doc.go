// Package syncx has the small synchronization helpers that package sync lacks. All its waits are on
// channels, timers or a WaitGroup, so they are durably blocking under testing/synctest.
package syncx
