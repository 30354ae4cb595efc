package state

import (
	"time"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/proto"
)

// Result is the answer to a command. Which fields are filled depends on the command;
// Kind is OK when it was carried out.
type Result struct {
	Kind     proto.Kind
	Attr     Attr             // of the inode made, linked or changed
	Inode    proto.InodeID    // made, linked, unlinked, moved or changed
	Replaced proto.InodeID    // Rename: what lost the new name; with Exchange what moved the other way; 0: none
	Nlink    uint32           // Unlink: names left. Rename: names that Replaced has left
	Session  proto.SessionID  // OpenSession
	Node     proto.NodeID     // RegisterNode
	Snapshot proto.SnapshotID // the commands of snapshots
	Job      uint64           // SetPolicy, if it started one. Not kept for a repeated request
	Chunks   []Chunk          // assigned (or found assigned), or as SetChain left it
	Inodes   []proto.InodeID  // reserved. Not kept for a repeated request
	Freed    []Chunk          // lost their file: replicas are to be deleted. Not kept for a repeated request
	Repeated bool             // answered from the slot: nothing was changed
	Full     bool             // a command of a stream: there is no room for other commands that make something
	Raised   bool             // SetQuota: no limit was added, removed or lowered
	Ended    bool             // Unlink, Rename: a volume with settings lost its root. Not kept for a repeated request
}

// Attr is what stat(2) tells.
type Attr struct {
	Inode                      proto.InodeID
	Mode                       uint32 // type and permission bits
	Nlink                      uint32
	UID, GID                   uint32
	Rdev                       uint32
	Size                       uint64 // bytes
	Blocks                     uint64 // 512-byte units, with every chunk counted whole
	UsedBlocks                 uint64 // st_blocks if the file has a block map, else 0; a slot does not keep it
	Atime, Mtime, Ctime, Btime Time
	Change                     uint64 // raised by every change of the inode
	Plain                      bool   // no extended attributes; false, as a slot recalls it: perhaps some
	Volume                     uint32 // see volumes.go
	Policy                     uint32 // of a directory: the number that its new files get

	// A slot keeps neither of these.
	Flags   proto.InodeFlags
	Revived bool // of a directory: it changes with each restore from the trash

	LiveGeneration uint32 // in a snapshot: that of the id which the inode has, or had, in the live tree
	LiveGone       bool   // in a snapshot: that inode has been freed, so not even the trash can bring it back
}

// Chunk is a chunk as the log knows it: who may be trusted at which version.
type Chunk struct {
	ID        proto.ChunkID
	Version   proto.Version
	Index     uint64         // in its file
	Inode     proto.InodeID  // 0, as is Index: a shared chunk that was not found by its file
	Committed bool           // false: assigned
	Chain     []proto.NodeID // in write order, head first

	// References is in how many places a shared chunk stands, and 0 of any other. The
	// bytes of a chunk do not change while it is shared. Not kept for a
	// repeated request.
	References uint32

	// Policy is that of its file, or the strongest among those that share it. It is zero in the
	// Result of a command that a slot keeps.
	Policy proto.Policy
	Tier   Tier // likewise

	// Sealed marks a shared chunk that was never reflinked and that no snapshot holds. No other file,
	// and no backup of one, has seen it, so Unseal may make it writable again.
	Sealed bool

	// Snapshotted marks a committed chunk of a file that has not changed since a snapshot. It must not
	// change either, although it may have no References yet.
	Snapshotted bool

	// Immutable marks a chunk of an immutable file, which clients are told is shared.
	Immutable bool

	// Reserving says that its replicas may have reserved blocks. Sharing ends that.
	Reserving bool

	// Changed marks a chunk whose bytes in this file, or in any if Inode is 0, are not those of the
	// backup that the master was restored from. Clients must not use it.
	Changed bool

	// Fence is the number that its location carries. Not kept for a repeated request.
	Fence proto.Fence

	Coding  *Coding       // the shards of a chunk that is coded or being encoded; see coding.go
	ShardOf proto.ChunkID // the chunk that this one is a shard of; 0: it is not a shard
}

// Shared tells whether the chunk may not be written to.
func (c *Chunk) Shared() bool { return c.References > 0 || c.Snapshotted }

// DirEntry is an entry of a directory. Name is valid until the callback returns.
type DirEntry struct {
	Name   []byte
	Inode  proto.InodeID
	Type   uint32 // S_IFMT bits of the mode
	Cookie uint64 // 3 <= cookie < 2^63
}

// Fate is what became of a chunk id.
type Fate uint8

// The fates. A replica of a chunk that was never issued is never deleted (L1, L2).
const (
	NeverIssued Fate = iota
	Live
	Freed
)

// Config is what Init and BeginEpoch said. The zero value is an empty state's.
type Config struct {
	Cluster     proto.ClusterID
	ChunkSize   uint64 // bytes
	Replicas    uint32
	MinReplicas uint32
	Seed        uint64
	Epoch       proto.Epoch
}

// LastChunk is the largest index of a chunk that a file can have.
func (c Config) LastChunk() uint64 { return MaxFileSize / c.ChunkSize }

// SessionInfo is a session in a listing.
type SessionInfo struct {
	ID       proto.SessionID
	Client   string
	Slots    uint32        // in use
	Silence  time.Duration // see SetSilence
	Identity uint64        // see BindSession; 0: none
}

// NodeInfo is a chunkserver in a listing.
type NodeInfo struct {
	ID       proto.NodeID
	Instance uuid.UUID
	Address  string

	Incarnation uint64 // of the start that registered last; 0: not known

	Decommissioned bool // it is to give up all it has
	Maintenance    Time // until then it may be away; zero: it may not
}

// Stats counts what there is.
type Stats struct {
	Files       uint64
	Directories uint64
	Others      uint64 // symlinks, devices, FIFOs, sockets
	Orphans     uint64 // of all of these
	Bytes       uint64 // sum of the files' sizes
	Chunks      uint64
	Assigned    uint64 // of the chunks: not committed
	References  uint64 // places where shared chunks stand
	Coded       uint64 // of the chunks: stored as shards
	Shards      uint64 // of the coded chunks; not counted as chunks
	Sessions    uint64
	Nodes       uint64
	Memory      Memory

	Versions     uint64 // of inodes, kept for snapshots
	FrozenCopies uint64 // that they have; not counted as files or directories
}

// Named counts the files that have a name: not those that are only open any more, nor those kept ready for clients.
func (s Stats) Named() uint64 { return s.Files - min(s.Orphans, s.Files) }

// Memory is what the tables occupy in bytes (L16).
type Memory struct {
	Inodes      uint64
	Directories uint64
	Chunks      uint64
	FileMaps    uint64
	Sessions    uint64
	Nodes       uint64
	Arena       uint64
}
