package fstypes

import (
	"syscall"
	"time"

	"github.com/distrifs/distrifs/proto"
)

// Cred is the identity on whose behalf a call is made. The zero value is root.
type Cred struct {
	UID, GID uint32
	Groups   []uint32 // supplementary groups
	Umask    uint32   // cleared from the mode of new inodes

	// Privileges are permission checks that the caller's kernel has waived. The mount sets them.
	Privileges proto.Privileges
}

// Attr holds the attributes of an inode, as stat(2) reports them. They include this client's
// buffered writes.
type Attr struct {
	Inode                      proto.InodeID
	Mode                       uint32 // type and permission bits, as in st_mode
	Nlink, UID, GID, Rdev      uint32
	Size                       uint64 // bytes
	Blocks                     uint64 // 512-byte units
	Atime, Mtime, Ctime, Btime time.Time
	Change                     uint64 // incremented by every change of the inode
	Plain                      bool   // known to have no extended attributes
	Revived                    bool   // of a directory: changes with each restore from the trash
	Volume                     uint32 // links and renames cannot cross volumes
	Policy                     uint32 // of a directory: identifies the storage policy of its new files
	Flags                      proto.InodeFlags

	// LiveGeneration is set in a snapshot. Together with Inode.FileNumber it is the id that the
	// inode has, or had, in the live tree.
	LiveGeneration uint32
	// LiveGone says that the live file has been freed for good. Cached attributes may lag in this.
	LiveGone bool

	lease    Lease
	blockMap *blockMap // nil: the file has none
}

// IsRegular reports whether the inode is a regular file.
func (a Attr) IsRegular() bool { return a.Mode&syscall.S_IFMT == syscall.S_IFREG }

// IsDir reports whether the inode is a directory.
func (a Attr) IsDir() bool { return a.Mode&syscall.S_IFMT == syscall.S_IFDIR }

// IsSymlink reports whether the inode is a symbolic link.
func (a Attr) IsSymlink() bool { return a.Mode&syscall.S_IFMT == syscall.S_IFLNK }

// SetAttr describes a change of attributes. Nil fields stay as they are.
type SetAttr struct {
	Mode, UID, GID *uint32
	Size           *uint64 // truncates or extends the file
	Atime, Mtime   *TimeSet

	// DropSetIDs clears the set-user-ID and set-group-ID bits, and DropCapability removes the
	// extended attribute security.capability, as a write to the file does.
	DropSetIDs, DropCapability bool
}

// TimeSet is a new timestamp: the master's current time if Now is set, otherwise Time.
type TimeSet struct {
	Now  bool
	Time time.Time
}

// FSStat reports usable capacity: the file data that fits under a storage policy.
type FSStat struct {
	TotalBytes, FreeBytes uint64
	Inodes, FreeInodes    uint64
	// UnavailableBytes is the part of FreeBytes that one new file could not take: what the cluster
	// or an outer quota lacks, and what the replicas need besides their data.
	UnavailableBytes uint64
}

// Atime selects which reads update the access time.
type Atime int32

// The modes correspond to the options of mount(8).
const (
	NoAtime     Atime = iota // no read does; the default in the SDK
	RelAtime                 // the first read after a change, and one read a day
	StrictAtime              // every read
)
