// Package datarpc makes the master RPCs of the data path: those about chunk locations and about a
// file's size and times. It implements the Master interfaces of chunkmap, replica and openfile.
//
// Each call goes through the session, which retries it, and passes its reply through the metadata
// cache. The attributes that it returns are the master's, without this client's dirty data.
//
// The package has no state. Every call blocks on the master, for at most the I/O timeout.
package datarpc
