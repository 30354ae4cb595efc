package proto

import "strings"

// Ref is the subject of an error as values. Lower layers know a file only by its numbers, and a
// caller that knows the path can put that in their place. Every field is optional.
type Ref struct {
	Inode InodeID
	Entry string // a name in the directory Inode
	Chunk ChunkID
	Text  string // what follows: "version 3", or the whole subject
}

// String returns the subject, such as "inode 7 chunk 0000000100000002 version 3".
func (r Ref) String() string {
	var file string
	if r.Inode != 0 {
		file = "inode " + r.Inode.String()
	}
	if r.Entry != "" {
		file += "/" + r.Entry
	}
	return r.At(file)
}

// At returns the subject with path in place of the inode and the entry.
func (r Ref) At(path string) string {
	var parts []string
	if path != "" {
		parts = append(parts, path)
	}
	if r.Chunk != 0 {
		parts = append(parts, "chunk "+r.Chunk.String())
	}
	if r.Text != "" {
		parts = append(parts, r.Text)
	}
	return strings.Join(parts, " ")
}

// E returns an error about r.
func (r Ref) E(kind Kind, op, detail string) *Error { return r.Wrap(kind, op, detail, nil) }

// Wrap returns an error about r that has a cause.
func (r Ref) Wrap(kind Kind, op, detail string, cause error) *Error {
	return &Error{Kind: kind, Op: op, Subject: r.String(), Ref: r, Detail: detail, Err: cause}
}
