package commit

import (
	"time"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/proto"
)

const (
	maxChunks     = 4096 // in one request
	maxQueuedRuns = 256  // of written blocks, in a request that the write-back queue carries
	growingAfter  = 2    // consecutive appending syncs before a file is marked as under construction
)

// Reason says why a commit is considered.
type Reason int

// Except for BeforeSync and BeforeClose, the caller has waited for the chains first.
const (
	Flush       Reason = iota // a close, a recall, the periodic commit, or an operation that orders writes
	Sync                      // fsync; the data is on stable storage
	DataSync                  // fdatasync, which need not persist the modification time
	BeforeSync                // fsync, before its data has reached the chains
	BeforeClose               // likewise a close, if the master takes announcements
)

// State is what a client knows about a file.
type State struct {
	ChunkSize int64
	Chunks    []Chunk      // that have buffered or uncommitted data
	End       int64        // of all such data; 0: there is none
	AckedEnd  int64        // of the part that whole chains have acknowledged
	Written   blockset.Set // blocks of all such data that may be new to the file

	Writer     fstypes.Cred // of the last write; decides whether set-ID bits are cleared
	Mtime      time.Time    // of the last write
	MtimeDirty bool         // the master does not know Mtime
	KnownMtime time.Time    // as committed so far, or as set explicitly since

	Growth Growth
	Lease  Lease
}

// Chunk is a chunk that a client has written to.
type Chunk struct {
	Index     uint64
	ID        proto.ChunkID
	Acked     bool // it has acknowledged data that no commit has named yet
	Committed bool // it was part of the file when it was located
	Stale     bool // it may have been removed from the file since
	Unsynced  bool // some of its acknowledged data may not be on stable storage

	WrittenAt proto.Version // with Unsynced, a version of the age at which the first of that was written
}

// Growth tracks whether the master can recover a file's size from the replicas.
type Growth struct {
	Chunk      uint64 // 1 + the index of a chunk whose replicas end where the file does; 0: none
	Generation uint64 // of the lease when the first write to that chunk began
	Syncs      int    // consecutive ones that wrote only to that chunk
	Marked     bool   // the file is under construction until the next commit
}

// Lease describes the client's lease on a file.
type Lease struct {
	Generation uint64 // 0: none, or it is being recalled
	Exclusive  bool   // no other client can change the file, so Size is the master's
	Size       uint64
}

// Action is what the caller must do.
type Action int

// Values of Action.
const (
	// None: nothing is to be sent now. The dirty state stays for a later commit.
	None Action = iota
	// Recoverable is None, and the master would recover the data of Request.Chunks by itself.
	Recoverable
	// Clean: the master knows everything in the request. Mark it as committed without sending it.
	Clean
	// Send the request, through the write-back queue if possible.
	Send
	// SendEarly: queue the request if that needs no RPC. It adds no chunk and no length.
	SendEarly
)

// Plan is the result of Decide.
type Plan struct {
	Action Action
	Request
	Syncs int  // the new Growth.Syncs
	Adds  bool // the request may add chunks or length
}

// Decide plans the next commit. If the request is not Final, the caller decides again afterwards.
func Decide(s *State, why Reason) Plan {
	if why == BeforeSync {
		return s.early()
	}
	if why == BeforeClose {
		return s.announcement()
	}
	p := Plan{Request: s.request(), Syncs: s.Growth.Syncs}
	syncing := why != Flush
	onlyMtime := p.Final && p.allCommitted && s.Lease.Exclusive && p.Size <= s.Lease.Size
	p.Adds = !onlyMtime
	switch {
	case why == DataSync && onlyMtime:
	case syncing && s.Growth.Marked && s.Lease.Exclusive &&
		s.endsInGrowingChunk(&p.Request, s.Lease.Size) && s.endsInGrowingChunk(&p.Request, max(s.Lease.Size, p.Size)):
		p.Action = Recoverable
	case len(p.Chunks) == 0 && p.Size == 0 && !s.MtimeDirty && !s.Growth.Marked:
	case onlyMtime && !s.MtimeDirty && !s.Growth.Marked && len(p.Written) == 0: // the time was committed early
		p.Action = Clean
	case !syncing:
		p.Action = Send
	case s.endsInGrowingChunk(&p.Request, p.Size):
		p.Action, p.Syncs = Send, p.Syncs+1
		p.Growing = p.Syncs >= growingAfter && !p.Unsynced // no power cut shortens a marked file
	default:
		p.Action, p.Syncs = Send, 0
	}
	return p
}

// InPlace reports whether the master needs no commit for readers to find all acknowledged data.
func (s *State) InPlace() bool {
	r := s.request()
	return r.Final && r.addsNoChunk() && s.Lease.Exclusive && r.Size <= s.Lease.Size
}

// request collects the acknowledged data that the master does not know.
func (s *State) request() Request {
	r := Request{Writer: s.Writer, Mtime: s.KnownMtime, Final: true, chunkSize: uint64(s.ChunkSize), allCommitted: true}
	for _, c := range s.Chunks {
		if !c.Acked {
			continue
		}
		if len(r.Chunks) == maxChunks {
			r.Final = false
			return r
		}
		r.add(c)
	}
	r.Written = s.Written.Without(blockset.Beyond(uint64(s.AckedEnd)))
	if r.Size = uint64(s.AckedEnd); s.MtimeDirty {
		r.Mtime = s.Mtime
	}
	return r
}

// early plans the commit of an overwrite's time. It applies to writes within one committed chunk.
// The request does not name that chunk: no replica has accepted the write yet, and after a snapshot
// the write goes to a copy that replaces the chunk.
func (s *State) early() Plan {
	p := Plan{Syncs: s.Growth.Syncs}
	if s.MtimeDirty && len(s.Chunks) == 1 && s.Chunks[0].Committed {
		p.Action = SendEarly
		p.Request = Request{
			Writer: s.Writer, Mtime: s.Mtime, Within: uint64(s.End), Final: true,
			Written:   s.Written.Without(blockset.Beyond(uint64(s.End))),
			chunkSize: uint64(s.ChunkSize), allCommitted: true,
		}
	}
	return p
}

// announcement plans to mark an empty file as under construction, if all its data is in its first chunk.
func (s *State) announcement() Plan {
	p := Plan{Syncs: s.Growth.Syncs}
	if s.OnlyFirstChunk() && s.Lease.Size == 0 && !s.Growth.Marked {
		p.Action = SendEarly
		p.Request = Request{Writer: s.Writer, Mtime: s.KnownMtime, Growing: true, Final: true, chunkSize: uint64(s.ChunkSize), allCommitted: true}
		if s.MtimeDirty {
			p.Mtime = s.Mtime
		}
	}
	return p
}

// OnlyFirstChunk reports whether all dirty data is in an uncommitted first chunk, whose replicas have
// nothing else, and the lease under which it was written is still valid.
func (s *State) OnlyFirstChunk() bool {
	return len(s.Chunks) == 1 && s.Chunks[0].Index == 0 && s.Chunks[0].ID != 0 && !s.Chunks[0].Committed && !s.Chunks[0].Stale &&
		s.Growth.Chunk == 1 && s.Lease.Exclusive && s.Lease.Generation != 0 && s.Lease.Generation == s.Growth.Generation
}

// endsInGrowingChunk reports whether a file of this size ends in the chunk whose replicas end with
// it, and the request names no other chunk.
func (s *State) endsInGrowingChunk(r *Request, size uint64) bool {
	g := s.Growth
	if g.Chunk == 0 || s.Lease.Generation == 0 || s.Lease.Generation != g.Generation {
		return false
	}
	for _, index := range r.Indexes {
		if index+1 != g.Chunk {
			return false
		}
	}
	return r.Final && r.addsNoChunk() && size > 0 && (size-1)/r.chunkSize+1 == g.Chunk
}
