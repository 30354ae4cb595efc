package fstypes

import "github.com/distrifs/distrifs/proto"

// DirEntry is one entry of a directory.
type DirEntry struct {
	Name   string
	Inode  proto.InodeID
	Type   uint32 // S_IFMT bits of the mode
	Cookie uint64 // stable while the entry exists; 3 <= Cookie < 2^63
	// Attr is nil unless attributes were requested. In a DirPage it is also nil if another client
	// holds an exclusive lease on the inode; Client.AttrsOf fetches those.
	Attr *Attr
	Kept bool // the kernel may cache the entry; see Client.Keep
}

// DirPage is a part of a directory listing, in cookie order, without "." and "..".
type DirPage struct {
	Entries []DirEntry
	End     bool          // no entries follow
	Parent  proto.InodeID // inode of ".."

	version DirVersion
}

// ListAttrs selects which attributes a listing includes.
type ListAttrs int

// Values of ListAttrs.
const (
	NoAttrs ListAttrs = iota
	// KnownAttrs includes all except those of inodes that another client has leased exclusively.
	KnownAttrs
	// AllAttrs is KnownAttrs for a caller that will fetch the rest with Client.AttrsOf. Prefetching
	// the next page then recalls those leases early.
	AllAttrs
)
