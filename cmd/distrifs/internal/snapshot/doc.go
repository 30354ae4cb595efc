// Package snapshot implements 'distrifs snapshot'. command.go lists its actions.
package snapshot
