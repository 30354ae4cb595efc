// Package proc identifies, signals and stops the processes of a local cluster. It needs Linux.
//
// A process is signalled only if both its pid and its start time match the record, so a reused pid
// is never hit. Records are valid only for the boot that boottime.BootID names.
package proc
