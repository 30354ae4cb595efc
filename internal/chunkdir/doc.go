// Package chunkdir knows where a chunkserver's data directory has its replicas, so that the chunkserver
// and 'distrifs setup' agree on whether it is drained. The package has no state and no locks.
package chunkdir
