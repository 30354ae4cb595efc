// Package mapped finds the bytes that a program has stored to a shared mapping.
//
// A store sends no request, so a page can be dirty without the exclusive lease, and the kernel
// writes back all of it. If another client wrote to that page first, the unchanged bytes would undo
// its write. So for each page of a file that is open for reading and writing, the only kind that can
// be mapped that way, a Table keeps a base: what the page held when it was clean. A page that has
// outlived its lease is merged: only the bytes that differ from the base are written.
//
// # Invariants
//
//   - Copies take at most maxCopyBytes. Beyond that a base is only a checksum, and the caller must keep
//     the exclusive lease until the page is dropped. No merge is needed then, at any size.
//   - Mounts that only read would take that lease from each other, so their further copies go to
//     overflow memory (FillShared). A successor treats those as it does checksums.
//   - Under the exclusive lease, the file itself has the base. So the few pages that a recall cannot
//     write back, because a write to them waits for the recall, get copies from a reserve (Save).
//   - A buffered write is no store: merged again, it would undo later writes of other clients. If a
//     page may lack one, its copy gets a second version with it, and a store differs from both.
//     That version does not pass to a successor.
//   - A page with only a checksum outlives its lease only if the session expires or the worker is replaced.
//     It is still written if the file's page has that checksum. So a checksum follows every change of the
//     page by this mount; for a partial write, the caller reads the rest from the file (Renew).
//   - A base outlasts its page, because before Linux 6.16 a drop does not wait for a write-back. It
//     is reduced to a checksum only when room is short, another drop has passed, and no write-back
//     holds it. So even a write-back that is later than that cannot undo another client's write.
//   - Bases pass to a successor. Copies and checksums lie in shared memory, so they also survive a crash.
//     Pages from before a crash that have neither are not written.
//
// Table.mu is a leaf. Nothing blocks.
package mapped
