// Package snapshot implements 'distrifs snapshot'. The table in command.go lists its actions.
package snapshot
