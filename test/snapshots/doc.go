// Package snapshots tests snapshots with real processes and mounts.
package snapshots
