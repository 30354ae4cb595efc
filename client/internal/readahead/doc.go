// Package readahead fetches file data before it is read.
//
// There are two predictions. A Stream detects sequential reads through one open file and fetches
// the pieces after the reader. A Predictor detects a program that opens the files of a directory in
// order, as grep or a compiler does, and names the small files to fetch next. Both keep their data
// in the buffers of one Table, which bounds the memory. Prefetching never waits for memory, and a
// failed prefetch never fails a read. When the Table is full, open files that nobody reads lose
// their data.
//
// Prefetched data is never stale:
//
//   - A Stream's pieces belong to one content version of the file. A read with another version
//     drops them.
//   - A small file is fetched under a lease and handed out only under the same lease generation, so
//     no other client has written to it. The caller takes it out of the Table before it changes the
//     file itself, and adds no file that is open.
//
// Lock order: Predictor.mu before the metadata cache's lock. Table.mu, then File.mu or Stream.mu,
// then Table.holdersMu.
// Only Stream.Read and File.Read block, for data that is in flight.
package readahead
