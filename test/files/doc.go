// Package files checks the contents and attributes of files on real mounts.
//
// Files of many small chunks are compared with a local file and with the chunk files on the servers,
// also when space is reserved or runs out. Extended attributes and POSIX access control lists must
// look as on a local filesystem, on every mount, after every restart and after copies by unmodified
// programs.
package files
