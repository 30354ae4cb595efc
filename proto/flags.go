package proto

// InodeFlags are the attributes of chattr(1) that DistriFS implements, with their values in
// FS_IOC_GETFLAGS.
type InodeFlags uint32

// The flags.
const (
	Immutable  InodeFlags = 0x10 // chattr +i: neither the inode nor its names can change
	AppendOnly InodeFlags = 0x20 // chattr +a: data or directory entries can only be added
)
