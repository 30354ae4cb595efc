// Package load is the application that runs on a volume while the tests disturb the driver. It runs
// in a process of its own, and reports through its output.
package load
