// Package restore tests 'distrifs snapshot diff', 'clone' and 'restore' with real processes and mounts,
// and what a master's backup gives after those.
package restore
