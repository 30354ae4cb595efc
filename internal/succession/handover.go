package succession

// Handover is what a worker adds to the Store when it is replaced in an orderly way. It has no dirty
// data and no queued operation by then, and the master knows all its locks.
type Handover struct {
	Sequence uint64 // of the last metadata operation of the session
	Locks    []Lock
	Unsure   []Lock // whose owners may hold more at the master, because a request went unanswered

	Owners  map[uint64][]Owner  // by handle: who has requested locks through it
	Offsets map[uint64][]Offset // by handle, with inode32: those of the last listing

	Files  []File            // the open ones. The kernel caches no attributes or entries.
	Decoys map[uint64]uint64 // the inodes that decoy nodes stand for

	Dentries map[uint64]Dentry // of directories, by node

	Sightings  []Sighting
	Restarting []uint32 // threads whose calls have had their one ESTALE
}

// Sighting is a name under which a call that is still in progress may have found a node.
type Sighting struct {
	Node, Dir uint64
	Name      string
}

// Dentry is where the kernel knows a directory, and where it may still know one that has moved.
type Dentry struct {
	Dir, FormerDir   uint64
	Name, FormerName string
}

// Owner is an owner of locks.
type Owner struct {
	ID    uint64
	Flock bool
}

// Lock is a locked range.
type Lock struct {
	Inode      uint64
	Owner      Owner
	Exclusive  bool
	Start, End uint64
	Process    uint32
	User       uint32
}

// Offset pairs a 31-bit directory offset with its cookie.
type Offset struct{ Offset, Cookie uint64 }

// File is what the kernel knows of a file.
type File struct {
	Node           uint64
	Size, MaxSize  uint64 // the bounds of its size
	Change         uint64
	Mode, UID, GID uint32
	Mapped         bool
	NoPages        bool // the kernel caches none
	Failed         bool // a write-back, and no handle has reported that
	Bases          Bases
}

// Bases are the clean contents of the pages that a mapping may have changed, by page index.
type Bases struct {
	Copies map[uint64][]byte
	Sums   map[uint64][]uint32 // CRC-32C, in blocks of 512 pages; 0 is none and 1 unknown
	Hashes map[uint64][]uint32 // the high half of each such page's XXH64
	Lost   bool                // a crash has taken those of the other pages
}
