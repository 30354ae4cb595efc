package state

import (
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
)

// Op is the operation code of a command: the first byte of its log record. The
// numbers are part of the log's format and never change.
type Op uint8

// The operation codes.
const (
	OpInit Op = 1 + iota
	OpBeginEpoch
	OpOpenSession
	OpEndSession
	OpRegisterNode
	OpMake
	OpLink
	OpUnlink
	OpRename
	OpSetAttr
	OpSetXattr
	OpRemoveXattr
	OpAssignChunks
	OpCommit
	OpSetChain
	OpReap
	OpDropAssigned
	OpMakeMasked // a Make with a umask
	OpFallocate
	OpMakeUnnamed
	OpAccess
	OpCopyChunks
	OpTakeClone
	OpOperate
	OpReserve
	OpMakeReserved
	OpCommitGrowing // a Commit of a file that goes on growing
	OpPrivileged    // wraps a command whose caller has privileges, see Record
	OpRaiseFeatureLevel
	OpRestore
	OpRestoreNode
	OpSetTimeouts
	OpSetSilence
	OpPutRecords
	OpBindSession
	OpMakeVolume
	OpReserveIn // a Reserve in a volume other than 0
)

// Limits of what a command may ask for. Apply answers Invalid, TooBig or the errno
// that POSIX has for it when one is passed.
const (
	MaxSlots      = 1024      // slots of a session
	MaxChain      = 16        // replicas of a chunk
	MaxAssign     = 1024      // chunks of one AssignChunks
	MaxNodes      = 1<<16 - 1 // chunkservers ever registered
	MaxSessions   = 1 << 16   // at a time
	MaxLinks      = 65000     // names of a file
	MaxXattrValue = 1 << 16   // bytes
	MaxXattrList  = 1 << 16   // bytes of all names of an inode, each with a NUL
	MaxAddress    = 512       // bytes of a node's address and of a client's name
	MaxFileSize   = 1<<63 - 1
)

// Command is a change of the state. The table in operations.go lists all commands.
type Command interface {
	Op() Op
	// Encode appends the payload to dst. It does not contain the operation code.
	Encode(dst []byte) []byte
}

// Time is a point in time as in struct timespec: 0 <= Nsec < 1e9. The state keeps
// -2^31 <= Sec < 2^34-2^31 (years 1901 to 2446) and takes the nearest for anything beyond.
type Time struct {
	Sec  int64
	Nsec uint32
}

// Cred identifies a caller by UID, GID, supplementary Groups and Privileges. UID 0 may do
// everything.
type Cred = posix.Cred

// Origin names the request of a client that a command stems from. Sequence 0 is a
// command of the master's own, which no slot remembers.
type Origin struct {
	Session  proto.SessionID
	Slot     uint32 // below MaxSlots
	Sequence uint64 // grows in each slot
}

// StreamSlot is a slot of a session like no other: its commands are carried out in the
// order of their sequences, 1, 2, 3, ..., without a gap. One that fails leaves a gap, so
// that none behind it is carried out. One that was carried out before answers Repeated.
const StreamSlot = MaxSlots - 1

// Header opens the commands of clients.
type Header struct {
	Origin
	Cred Cred
	Now  Time // the master's clock; of StreamSlot: the client's reckoning of it
}

// AttrMask says which attributes SetAttr changes.
type AttrMask uint32

// The attributes. Times come from the field of that name or, with ...Now, from
// Header.Now: the latter needs less permission, as utimensat(2) says.
const (
	SetMode AttrMask = 1 << iota
	SetUID
	SetGID
	SetSize
	SetAtime
	SetMtime
	SetAtimeNow
	SetMtimeNow
	// SetOpened says that the caller holds the file open for writing, so that
	// SetSize needs no permission any more (ftruncate, O_TRUNC of a new file).
	SetOpened
	// DropSetIDs and DropCapability take away what a file may lose because it is
	// written to: the set-id bits, and the attribute security.capability. A change of
	// owner and one of size do both by themselves, the latter the first only unless root
	// makes it.
	DropSetIDs
	DropCapability
	attrMaskEnd
)

// Read is when an inode was last read.
type Read struct {
	Inode proto.InodeID
	At    Time
}

// Move is what an operator wants.
type Move uint8

// The moves.
const (
	Decommission Move = 1 + iota // the chunkserver is to give up all it has
	Maintenance                  // the chunkserver will be away for a while, and nothing of it is to be replaced
	Rebalance                    // chunks are to move to where there is more room

	started // in checkpoints alone: the incarnation that registered last
)
