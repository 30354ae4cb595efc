// Package restore tests 'distrifs snapshot diff', 'clone' and 'restore' with real processes and mounts.
package restore
