package access

import (
	"fmt"
	"math"
	"slices"
	"syscall"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// nowhere is neither an inode nor a chunk, because slot 0 is never used.
var nowhere = uint64(proto.MakeID(0, math.MaxUint32))

// Scope applies an export to one message. Rules take and return it by value, so that it needs no
// allocation.
type Scope struct {
	caller  *Caller
	st      *state.State
	audited bool // a message causes at most one record
}

// Use is what a confined request does with the export.
type Use struct{ allowed, writes bool }

// Rule rewrites the request of one RPC so that it names nothing outside the export.
type Rule func(s Scope, req any) Use

// Confine applies a rule to the request of a restricted caller. It fails for a change to a
// read-only export, and for a request that is not about files.
func (c *Caller) Confine(st *state.State, req any, rule Rule) error {
	switch use := rule(Scope{caller: c, st: st}, req); {
	case !use.allowed:
		return c.refuse(proto.NotPermitted, "send", fmt.Sprintf("%T", req), "these credentials are limited to an export")
	case use.writes && c.Export.ReadOnly:
		return c.readOnly()
	}
	return nil
}

func (c *Caller) readOnly() error {
	return c.refuse(proto.ReadOnly, "change", "a file", fmt.Sprintf("%q is exported read-only", c.Export.Path))
}

// Reads ends a rule for a request that a read-only export allows.
func (Scope) Reads() Use { return Use{allowed: true} }

// Writes ends a rule for a request that a read-only export refuses.
func (Scope) Writes() Use { return Use{allowed: true, writes: true} }

// Refuses ends a rule for a request that every export refuses.
func (Scope) Refuses() Use { return Use{} }

func (Scope) writesIf(writes bool) Use { return Use{allowed: true, writes: writes} }

// outside reports whether an inode is beyond the export or does not exist.
func (s *Scope) outside(ino uint64) bool {
	exists, inside := s.st.InVolume(proto.InodeID(ino), s.caller.Export.Volume)
	if exists && !inside && !s.audited {
		s.audited = true
		s.caller.refuse(proto.Stale, "use", wire.InodeName(ino), "it is outside the export")
	}
	return !inside
}

// Inode confines an inode.
func (s Scope) Inode(ino *uint64) Scope {
	if s.outside(*ino) {
		*ino = nowhere
	}
	return s
}

// Entry confines a directory entry. It makes ".." of the export's root the root itself, as it is
// for "/".
func (s Scope) Entry(parent *uint64, name *[]byte) Scope {
	if s = s.Inode(parent); proto.InodeID(*parent) == s.caller.Root() && string(*name) == ".." {
		*name = []byte(".")
	}
	return s
}

// Lock confines a file lock, which may be nil.
func (s Scope) Lock(l *pb.Lock) Scope {
	if l == nil {
		return s
	}
	return s.Inode(&l.Inode)
}

// TrashPlace confines a place in the trash, which may be nil.
func (s Scope) TrashPlace(p *pb.TrashPlace) Scope {
	if p == nil {
		return s
	}
	return s.Inode(&p.Top)
}

func keepInside[T interface{ GetInode() uint64 }](s *Scope, list []T) []T {
	return slices.DeleteFunc(list, func(item T) bool { return s.outside(item.GetInode()) })
}

// StatFS treats an inode outside the export as if the request named none.
func (s Scope) StatFS(req *pb.StatFSRequest) Use {
	if s.outside(req.Inode) {
		req.Inode = 0
	}
	return s.Reads()
}

// ReadDir also drops the further directories that are outside the export.
func (s Scope) ReadDir(req *pb.ReadDirRequest) Use {
	s = s.Inode(&req.Inode)
	req.Also = slices.DeleteFunc(req.Also, s.outside)
	return s.Reads()
}

// Open counts as a change if it is for writing or truncates.
func (s Scope) Open(req *pb.OpenRequest) Use {
	return s.Inode(&req.Inode).writesIf(req.Flags&syscall.O_ACCMODE != syscall.O_RDONLY || req.Flags&syscall.O_TRUNC != 0)
}

// Release drops the access times that the caller may not set. The closes affect only the session's
// own opens.
func (s Scope) Release(req *pb.ReleaseRequest) Use {
	if req.Accessed = keepInside(&s, req.Accessed); s.caller.Export.ReadOnly {
		req.Accessed = nil
	}
	return s.Reads()
}

// Acquire counts as a change if it insists on an exclusive lease.
func (s Scope) Acquire(req *pb.AcquireRequest) Use {
	return s.Inode(&req.Inode).writesIf(req.Mode == pb.LeaseMode_LEASE_EXCLUSIVE && !req.IfFree)
}

// HandLocks drops the locks outside the export.
func (s Scope) HandLocks(req *pb.HandLocksRequest) Use {
	req.Locks = keepInside(&s, req.Locks)
	return s.Reads()
}

// ReportSyncs drops the files outside the export. A reader may sync a file too.
func (s Scope) ReportSyncs(req *pb.ReportSyncsRequest) Use {
	req.Files = keepInside(&s, req.Files)
	return s.Reads()
}

// Reclaim counts as a change if it names an inode.
func (s Scope) Reclaim(req *pb.ReclaimRequest) Use {
	if req.Inode == 0 {
		return s.Reads()
	}
	return s.Inode(&req.Inode).Writes()
}

// ReportCorrupt counts only the report of a writer, because it takes a replica out of service. A
// shared chunk has no inode here. Chunkservers report damage too.
func (s Scope) ReportCorrupt(req *pb.ReportCorruptRequest) Use {
	c, _ := s.st.Chunk(proto.ChunkID(req.Chunk))
	if s.outside(uint64(c.Inode)) || !s.caller.MayWrite(s.st, c.Inode) {
		req.Chunk = nowhere
	}
	return s.Reads()
}

// ReportChainFailure accepts only a chunk of the file that the request names.
func (s Scope) ReportChainFailure(req *pb.ReportChainFailureRequest) Use {
	if s = s.Inode(&req.Inode); !s.holds(proto.InodeID(req.Inode), proto.ChunkID(req.Chunk)) {
		req.Chunk = nowhere
	}
	return s.Writes()
}

// ReserveSpace is confined like ReportChainFailure.
func (s Scope) ReserveSpace(req *pb.ReserveSpaceRequest) Use {
	if s = s.Inode(&req.Inode); !s.holds(proto.InodeID(req.Inode), proto.ChunkID(req.Chunk)) {
		req.Chunk = nowhere
	}
	return s.Writes()
}

// Untrash confines the destinations. The handler checks the entries, which no inode id finds.
func (s Scope) Untrash(req *pb.UntrashRequest) Use {
	for _, item := range req.Items {
		s = s.Entry(&item.Parent, &item.Name)
	}
	for _, need := range req.Needs {
		s = s.Inode(&need.Directory)
	}
	return s.TrashPlace(req.Place).Writes()
}

// holds reports whether a chunk is part of a file.
func (s *Scope) holds(ino proto.InodeID, id proto.ChunkID) (found bool) {
	c, live := s.st.Chunk(id)
	if !live || !c.Shared() {
		return live && c.Inode == ino
	}
	s.st.FileChunks(ino, 0, math.MaxInt, func(c state.Chunk) bool {
		found = c.ID == id
		return !found
	})
	return found
}

// ConfineHello drops the opens, leases and locks that a restricted caller cannot have.
func (c *Caller) ConfineHello(st *state.State, hello *pb.Hello) {
	s := &Scope{caller: c, st: st}
	hello.Open, hello.Locks = keepInside(s, hello.Open), keepInside(s, hello.Locks)
	hello.OpenedHere = slices.DeleteFunc(hello.OpenedHere, s.outside)
	denied := func(ino uint64) bool { return s.outside(ino) || !c.MayWrite(st, proto.InodeID(ino)) }
	hello.Exclusive = slices.DeleteFunc(hello.Exclusive, denied)
	hello.RangeLeases = slices.DeleteFunc(hello.RangeLeases, func(l *pb.RangeLease) bool { return denied(l.GetInode()) })
	hello.ChunkLeases = slices.DeleteFunc(hello.ChunkLeases, func(l *pb.ChunkLease) bool { return denied(l.GetInode()) })
}

// ConfineReturned drops the opens that a restricted caller cannot have. The other fields affect
// only what the session holds.
func (c *Caller) ConfineReturned(st *state.State, answer *pb.Returned) {
	answer.OpenedHere = slices.DeleteFunc(answer.OpenedHere, (&Scope{caller: c, st: st}).outside)
}

// CheckChange decides whether a restricted caller may write back an operation. Permissions are
// checked when it is applied.
func (c *Caller) CheckChange(st *state.State, change *pb.ChangeBehind) error {
	if c.Export.ReadOnly {
		return c.readOnly()
	}
	s := &Scope{caller: c, st: st}
	for _, ino := range [...]uint64{change.Inode, change.Parent, change.NewParent, change.Replaced} {
		if ino != 0 && s.outside(ino) {
			return proto.E(proto.Stale, "write back", wire.InodeName(ino), "")
		}
	}
	return nil
}
