package succession

import (
	"errors"
	"os"
	"time"
)

// Version is the version of the layout.
const Version = 1

// MaxEntryTTL is the longest that any worker lets the kernel cache a directory entry.
const MaxEntryTTL = time.Second

// Store is the state of one mount. The zero value stores nothing.
type Store struct {
	// Generation counts the workers. See FirstNumber.
	Generation uint64

	Kernel  *Cell[Kernel]
	Session *Cell[Session]

	Nodes     *Table // that the kernel has
	Handles   *Table // open files and directories
	Requests  *Table // the start of the last request that each reader has read
	Notifiers *Table // key: a thread that is sending a notification to the kernel
	Queued    *Table // metadata operations that are not durable yet, in parts
	Failed    *Table // key: a directory whose next sync must report a loss
	Unsynced  *Table // chunks that a sync must cover
	Lost      *Table // files whose loss of data is still to be reported
	Locks     *Table // locked ranges
	Owners    *Table // who has requested locks through each handle
	Bases     *Table // the clean contents of pages that a mapping may have changed

	// These are valid after Prepare.
	Sums     *Table // the checksums of further such pages
	Deferred *Table // pages whose write-back was answered, but is not saved yet
}

// FirstNumber is above all handles and sequence numbers that earlier workers used.
func (s *Store) FirstNumber() uint64 { return (max(s.Generation, 1) - 1) << 40 }

// Kernel describes the mount.
type Kernel struct {
	Mountpoint   string
	Device       string // as in the mount table: "0:57"
	PIDNamespace string // in which the kernel numbers callers
	Init         []byte // the INIT request, which comes only once
	InitReply    []byte
	Crashes      uint64 // of workers so far

	// LiveNumbers says that a snapshot is shown with the inode numbers of the live tree. A mount
	// that 0.3.0 has made keeps the numbers that programs have seen.
	LiveNumbers bool

	Quirks Quirks
}

// Quirks are faults of the kernel that INIT does not reveal.
type Quirks struct {
	Probed        bool // false: they are assumed, or 0.3.0 has made the mount
	WeakExpiry    bool // an entry notification ignores negative entries, or skips the directory's lock
	FragileCounts bool // a short READ lowers no size if another inode was updated last
	NoSyncFS      bool // syncfs cannot be made to reach the mount
}

// Session describes the latest session at the master.
type Session struct {
	Welcome []byte // a pb.Welcome
	Root    uint64 // the inode that is mounted

	// Complete is set by every worker since 0.4.0. Without it, 0.5.0 discards Locks, Owners and Bases.
	Complete bool
	Nonce    uint64 // for the Hellos that replace this session

	// Limits are those of bytes read, bytes written and calls, if an administrator has changed them.
	Limits []uint64

	Contact Contact
}

// CheckRelease refuses the state of a worker that kept no locks or bases in the store.
func (s *Session) CheckRelease() error {
	if s.Complete {
		return nil
	}
	return errors.New("the mount runs a release older than 0.5.0; unmount it and mount again, or restart it into 0.5.0 first")
}

// Contact is what a worker has learned about reaching its cluster.
type Contact struct {
	Cluster string
	Masters []string // beside those that the mount was given

	Hosts map[string][]string `json:",omitempty"` // the IP addresses of the masters' names

	// The credentials in use, as in auth.Saved, if CredentialsKnown is set.
	CredentialsKnown bool
	CredentialsPath  string
	Credentials      []byte
}

// The words of a record in Nodes, whose key is the node.
const (
	NodeLookups = 1 + iota // at most those of the kernel; valid only together with a Handover
	nodeWords

	// NodeName is the same word without a Handover. If its top bit is set, the others are the XXH64 of
	// the node's last name XOR the directory's node, or 0 for several names.
	NodeName = NodeLookups
)

// The words of a record in Handles, whose key is the handle.
const (
	HandleNode       = 1 + iota
	HandleFlags      // of open(2), and from UserShift on the user who opened it
	HandleReplyFlags // FOPEN_*
	HandleRequest    // that opened it
	HandleMarks
	handleWords
)

// The bits of HandleMarks. A record with just MarkDirectory and MarkLocked is no handle, but the mount's
// own lock on a directory. Its HandleFlags are the pb.LockMode that the master has granted.
const (
	MarkDirectory = 1 << iota
	MarkWritten   // at some time
	MarkUnsaved   // data or an error would be lost with the worker
	MarkBroken    // data or locks were lost
	MarkLocked    // a lock is held through it, or was if it is broken
	MarkFcntl     // that lock covers the other descriptors of its process
	MarkLockLost  // it has ended with a session
	MarkBystander // it was open when locks on its file were lost, and has taken none since
	MarkWALIndex  // it is of an SQLite wal-index; the bits from MarkProcessShift on are its process

	MarkProcessShift = 32

	LockMarks = MarkLocked | MarkFcntl | MarkLockLost | MarkBystander
)

// The words of a record in Requests, whose key is 1 plus the number of times that it was repeated.
const (
	RequestBytes = 1 // fuse_in_header and what follows, at most RequestSize bytes
	requestWords = 48
	// RequestSize has room for any request that can be repeated.
	RequestSize = (requestWords - RequestBytes) * wordSize
)

// The words of a record in Queued, whose key is the operation's sequence number. The parts of an
// operation hold the change counters of its four inodes after it, and then a pb.ChangeBehind.
const (
	QueuedSession = 1 + iota // 0: the master has rejected it
	QueuedOffset             // of this part
	QueuedLength             // of all parts
	QueuedBytes
	queuedWords = 32
)

// The words of a record in Unsynced, whose key is the inode.
const (
	UnsyncedIndex = 1 + iota
	UnsyncedChunk // 0: a sync has failed, and that is still to be reported
	UnsyncedVersion
	UnsyncedShared // 1: reflinks may hold the chunk
	unsyncedWords
)

// The words of a record in Lost, whose key is the node.
const (
	LostMapped = 1 + iota // 1: only stores to mappings
	lostWords
)

// The words of a record in Locks, whose key is the inode. After a crash in the middle of a change,
// an owner has the ranges from both before and after it.
const (
	LockOwner = 1 + iota
	LockStart
	LockEnd
	LockProcess // and its user, from UserShift on
	LockFlags
	lockWords
)

// UserShift is the position of a uid in a word that also holds a 32-bit value.
const UserShift = 32

// The bits of LockFlags.
const (
	LockFlock = 1 << iota
	LockExclusive
	LockLost // it has ended with a session
)

// The words of a record in Owners, whose key is the handle.
const (
	OwnerID    = 1 + iota
	OwnerFlock // 1: of flock(2)
	ownerWords
)

// The words of a record in Bases, whose key is the node.
const (
	BasePage  = 1 + iota // 1 plus the page's index; 0: the page has a newer base
	BaseBytes            // one page
)

// The words of a record in Sums, whose key is the node.
const (
	SumBlock  = 1 + iota // the index of the first page, divided by SumsPerBlock
	SumOrder             // of two sums of a page, the one with the higher order counts
	SumValues            // each is one of Bases.Hashes, above one of Bases.Sums

	SumsPerBlock = 512
)

// The words of a record in Deferred, whose key is the node.
const (
	DeferredOrder  = 1 + iota // in which they must be written
	DeferredOffset            // in the file
	DeferredLength            // 0: a write-back has failed, and that is still to be reported
	DeferredBytes             // at most one page
)

// The layout: each part's offset in MiB. A part ends where the next begins.
const (
	atKernel    = 0
	atSession   = 1
	atNotifiers = 2
	atFailed    = 3
	atLost      = 4
	atUnsynced  = 6
	atRequests  = 16
	atQueued    = 64
	atHandles   = 128
	atNodes     = 256
	atLocks     = 400
	atOwners    = 416
	atBases     = 432
	atHandover  = 512
	atEnd       = 832

	// The first half of the handover's cell; see Prepare.
	atSums       = 513
	atDeferred   = 663
	atSecondHalf = 672

	// Size is the size of the memory in bytes.
	Size = atEnd << 20
)

func part(memory []byte, from, to int) []byte { return memory[from<<20 : to<<20] }

// Open opens the store in Size bytes of memory, which nobody else may change from now on.
func Open(memory []byte, generation uint64) *Store {
	table := func(from, to, words int) *Table { return NewTable(part(memory, from, to), words*wordSize) }
	return &Store{
		Generation: generation,
		Kernel:     KernelCell(memory),
		Session:    SessionCell(memory),
		Notifiers:  NotifierTable(memory),
		Failed:     table(atFailed, atLost, 1),
		Lost:       table(atLost, atUnsynced, lostWords),
		Unsynced:   table(atUnsynced, atRequests, unsyncedWords),
		Requests:   table(atRequests, atQueued, requestWords),
		Queued:     table(atQueued, atHandles, queuedWords),
		Handles:    table(atHandles, atNodes, handleWords),
		Nodes:      table(atNodes, atLocks, nodeWords),
		Locks:      table(atLocks, atOwners, lockWords),
		Owners:     table(atOwners, atBases, ownerWords),
		Bases:      table(atBases, atHandover, BaseBytes+os.Getpagesize()/wordSize),
		Sums:       table(atSums, atDeferred, SumValues+SumsPerBlock),
		Deferred:   table(atDeferred, atSecondHalf, DeferredBytes+os.Getpagesize()/wordSize),
	}
}

// KernelCell returns Store.Kernel, for a process that only reads it.
func KernelCell(memory []byte) *Cell[Kernel] {
	return NewCell[Kernel](part(memory, atKernel, atSession))
}

// SessionCell returns Store.Session, for a process that only reads it.
func SessionCell(memory []byte) *Cell[Session] {
	return NewCell[Session](part(memory, atSession, atNotifiers))
}

// ForTrial returns a store for a client that only tries out a contact. It is not shared.
func ForTrial(contact Contact) (*Store, error) {
	s := &Store{Session: NewCell[Session](make([]byte, (atNotifiers-atSession)<<20))}
	return s, s.Session.Store(Session{Contact: contact})
}

// NotifierTable returns Store.Notifiers, for a process that only reads it.
func NotifierTable(memory []byte) *Table {
	return NewTable(part(memory, atNotifiers, atFailed), wordSize)
}

func handoverCell(memory []byte) *Cell[Handover] {
	return NewCell[Handover](part(memory, atHandover, atEnd))
}

// LoadHandover returns the value of StoreHandover.
func LoadHandover(memory []byte) (Handover, error) { return handoverCell(memory).Load() }

// StoreHandover writes a handover to the second half of its cell.
func StoreHandover(memory []byte, h *Handover) error {
	cell := handoverCell(memory)
	wordAt(cell.memory, 0).Store(0)
	return cell.Store(*h)
}

// HandoverMemory returns the memory that StoreHandover fills. It may be zeroed after use.
func HandoverMemory(memory []byte) []byte { return part(memory, atSecondHalf, atEnd) }

// tablesMark begins the first half of the handover's cell if that holds tables. No gob does.
const tablesMark = 0x8080_7461_626c_8080

// Prepare precedes Open. The memory cannot grow, because 0.5.0 checks its size, so Sums and Deferred lie
// in the first half of the handover's cell. 0.5.0 zeroes that when it takes over, and writes there only
// if it repeats a handover. Prepare empties the two tables unless a crashed worker has left them.
func Prepare(memory []byte, from *Handover, zero func([]byte)) error {
	cell := handoverCell(memory)
	mark := wordAt(cell.memory, wordSize)
	if from == nil && mark.Load() == tablesMark {
		return nil
	}
	if from != nil && wordAt(cell.memory, 0).Load()&1 == 0 {
		if err := cell.Store(*from); err != nil {
			return err
		}
	}
	zero(part(memory, atSums, atSecondHalf))
	mark.Store(tablesMark)
	return nil
}
