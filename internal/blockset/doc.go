// Package blockset implements block maps: the sets of a file's 4 KiB blocks that count in st_blocks.
// The master stores them, and a client with an exclusive lease predicts them with the same code.
//
// A block map serves accounting only. It may lack blocks that a writer stored before it died, and
// may include holes, so it must never decide what a read or a seek returns.
//
// The runs of a Set are sorted, not empty and not adjacent, so equal sets have equal encodings. Only
// Add modifies its receiver; other results may share memory with their operands.
package blockset
