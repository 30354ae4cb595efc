// Package sysmon slows down the Go runtime's monitor thread.
//
// While a process is busy, that thread wakes every 20 µs and moves the processor of each goroutine
// in a system call to another thread. The master and the mounts make many short system calls, so
// this costs them a fifth of their CPU time. Timer slack lengthens the monitor's sleeps; the price
// is that a system call that blocks keeps its processor for up to two of them.
//
// Only speed depends on this package. It has no shared state and no locks.
package sysmon
