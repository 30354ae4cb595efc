// Package superblock is the format of the file that identifies a chunkserver's data directory. The
// chunkserver writes it, and 'distrifs setup' reads it. The package has no state and no locks.
package superblock
