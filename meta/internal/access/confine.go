package access

import (
	"fmt"
	"math"
	"slices"
	"syscall"

	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// nowhere is neither an inode nor a chunk, because slot 0 is never used.
var nowhere = uint64(proto.MakeID(0, math.MaxUint32))

// scope applies an export to one message.
type scope struct {
	*Caller
	st      *state.State
	audited bool // a message causes at most one record
}

// outside reports whether an inode is beyond the export or does not exist.
func (s *scope) outside(ino uint64) bool {
	exists, inside := s.st.InVolume(proto.InodeID(ino), s.Export.Volume)
	if exists && !inside && !s.audited {
		s.audited = true
		s.refuse(proto.Stale, "use", wire.InodeName(ino), "it is outside the export")
	}
	return !inside
}

func (s *scope) inode(ino *uint64) {
	if s.outside(*ino) {
		*ino = nowhere
	}
}

// entry makes ".." of the export's root the root itself, as it is for "/".
func (s *scope) entry(parent *uint64, name *[]byte) {
	if s.inode(parent); proto.InodeID(*parent) == s.Root() && string(*name) == ".." {
		*name = []byte(".")
	}
}

func (s *scope) lock(l *pb.Lock) {
	if l != nil {
		s.inode(&l.Inode)
	}
}

func (s *scope) place(p *pb.TrashPlace) {
	if p != nil {
		s.inode(&p.Top)
	}
}

func (s *scope) locks(list []*pb.Lock) []*pb.Lock { return keepInside(s, list) }

func keepInside[T interface{ GetInode() uint64 }](s *scope, list []T) []T {
	return slices.DeleteFunc(list, func(item T) bool { return s.outside(item.GetInode()) })
}

// Confine rewrites the request of a restricted caller so that it names nothing outside the export.
// It fails for a change to a read-only export, and for a request that is not about files.
func (c *Caller) Confine(st *state.State, req any) error {
	s := &scope{Caller: c, st: st}
	writes, known := s.confineRead(req)
	if !known {
		writes, known = true, s.confineWrite(req)
	}
	switch {
	case !known:
		return c.refuse(proto.NotPermitted, "send", fmt.Sprintf("%T", req), "these credentials are limited to an export")
	case writes && c.Export.ReadOnly:
		return c.readOnly()
	}
	return nil
}

func (c *Caller) readOnly() error {
	return c.refuse(proto.ReadOnly, "change", "a file", fmt.Sprintf("%q is exported read-only", c.Export.Path))
}

// confineRead handles the requests that need not change anything.
func (s *scope) confineRead(req any) (writes, known bool) {
	switch req := req.(type) {
	case *pb.StatFSRequest:
		if s.outside(req.Inode) {
			req.Inode = 0
		}
	case *pb.GetPolicyRequest: // its path starts at the export's root
	case *pb.ListSnapshotsRequest: // likewise
	case *pb.DiffSnapshotsRequest: // likewise
	case *pb.GetMirrorsRequest, *pb.LocatePathsRequest, *pb.DiffChunksRequest: // likewise
	case *pb.LookupRequest:
		s.entry(&req.Parent, &req.Name)
	case *pb.VolumeRequest, *pb.ListVolumesRequest, *pb.ReturnCreditRequest: // MakeVolume needs --manage
	case *pb.GetAttrRequest:
		s.inode(&req.Inode)
	case *pb.ListTrashRequest:
		s.place(req.Place)
	case *pb.ReadLinkRequest:
		s.inode(&req.Inode)
	case *pb.GetXattrRequest:
		s.inode(&req.Inode)
	case *pb.GetChunkLocationRequest:
		s.inode(&req.Inode)
	case *pb.ReadDirRequest:
		s.inode(&req.Inode)
		req.Also = slices.DeleteFunc(req.Also, s.outside)
	case *pb.OpenRequest:
		s.inode(&req.Inode)
		writes = req.Flags&syscall.O_ACCMODE != syscall.O_RDONLY || req.Flags&syscall.O_TRUNC != 0
	case *pb.ReleaseRequest: // Closed affects only the session's own opens
		if req.Accessed = keepInside(s, req.Accessed); s.Export.ReadOnly {
			req.Accessed = nil
		}
	case *pb.AcquireRequest:
		s.inode(&req.Inode)
		writes = req.Mode == pb.LeaseMode_LEASE_EXCLUSIVE && !req.IfFree
	case *pb.SetLockRequest:
		s.lock(req.Lock)
	case *pb.TestLockRequest:
		s.lock(req.Lock)
	case *pb.HandLocksRequest:
		req.Locks = s.locks(req.Locks)
	case *pb.ReclaimRequest:
		if writes = req.Inode != 0; writes {
			s.inode(&req.Inode)
		}
	case *pb.ReportCorruptRequest:
		// A report takes a replica out of service, so only a writer's counts. A shared chunk has no
		// inode here. Chunkservers report damage too.
		c, _ := s.st.Chunk(proto.ChunkID(req.Chunk))
		if s.outside(uint64(c.Inode)) || !s.MayWrite(s.st, c.Inode) {
			req.Chunk = nowhere
		}
	default:
		return false, false
	}
	return writes, true
}

func (s *scope) confineWrite(req any) (known bool) {
	switch req := req.(type) {
	case *pb.CreateRequest:
		s.entry(&req.Parent, &req.Name)
	case *pb.MkdirRequest:
		s.entry(&req.Parent, &req.Name)
	case *pb.MknodRequest:
		s.entry(&req.Parent, &req.Name)
	case *pb.SymlinkRequest:
		s.entry(&req.Parent, &req.Name)
	case *pb.UnlinkRequest:
		s.entry(&req.Parent, &req.Name)
	case *pb.LinkRequest:
		s.inode(&req.Inode)
		s.entry(&req.Parent, &req.Name)
	case *pb.RenameRequest:
		s.entry(&req.Parent, &req.Name)
		s.entry(&req.NewParent, &req.NewName)
	case *pb.SetTrashRequest:
	case *pb.PurgeTrashRequest:
		s.place(req.Place)
	case *pb.UntrashRequest: // the handler checks the entries, which no inode id finds
		for _, item := range req.Items {
			s.entry(&item.Parent, &item.Name)
		}
		for _, need := range req.Needs {
			s.inode(&need.Directory)
		}
	case *pb.RemoveTreeRequest:
		s.entry(&req.Parent, &req.Name)
	case *pb.SetFlagsRequest:
		s.inode(&req.Inode)
	case *pb.CreateUnnamedRequest:
		s.inode(&req.Parent)
	case *pb.SetAttrRequest:
		s.inode(&req.Inode)
	case *pb.SetXattrRequest:
		s.inode(&req.Inode)
	case *pb.RemoveXattrRequest:
		s.inode(&req.Inode)
	case *pb.SetQuotaRequest:
	case *pb.BorrowRequest:
		s.inode(&req.Inode)
	case *pb.AssignChunkRequest:
		s.inode(&req.Inode)
	case *pb.CommitRequest: // the state checks that the chunks are the file's
		s.inode(&req.Inode)
	case *pb.FallocateRequest:
		s.inode(&req.Inode)
	case *pb.CopyRangeRequest:
		s.inode(&req.From)
		s.inode(&req.To)
	case *pb.ReserveRequest, *pb.SetPolicyRequest:
	case *pb.CreateSnapshotRequest, *pb.DeleteSnapshotRequest, *pb.SetScheduleRequest, *pb.LockVolumeRequest, *pb.UnlockVolumeRequest:
	case *pb.SetMirrorRequest, *pb.PinSnapshotRequest, *pb.SetSnapshotAccessRequest, *pb.CheckQuotasRequest:
	case *pb.CopyPolicyRequest:
		s.inode(&req.From)
		s.inode(&req.To)
	case *pb.ReportChainFailureRequest:
		if s.inode(&req.Inode); !s.holds(proto.InodeID(req.Inode), proto.ChunkID(req.Chunk)) {
			req.Chunk = nowhere
		}
	default:
		return false
	}
	return true
}

// holds reports whether a chunk is part of a file.
func (s *scope) holds(ino proto.InodeID, id proto.ChunkID) (found bool) {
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
	s := &scope{Caller: c, st: st}
	hello.Open, hello.Locks = keepInside(s, hello.Open), s.locks(hello.Locks)
	hello.OpenedHere = slices.DeleteFunc(hello.OpenedHere, s.outside)
	denied := func(ino uint64) bool { return s.outside(ino) || !c.MayWrite(st, proto.InodeID(ino)) }
	hello.Exclusive = slices.DeleteFunc(hello.Exclusive, denied)
	hello.RangeLeases = slices.DeleteFunc(hello.RangeLeases, func(l *pb.RangeLease) bool { return denied(l.GetInode()) })
	hello.ChunkLeases = slices.DeleteFunc(hello.ChunkLeases, func(l *pb.ChunkLease) bool { return denied(l.GetInode()) })
}

// ConfineReturned drops the opens that a restricted caller cannot have. The other fields affect
// only what the session holds.
func (c *Caller) ConfineReturned(st *state.State, answer *pb.Returned) {
	answer.OpenedHere = slices.DeleteFunc(answer.OpenedHere, (&scope{Caller: c, st: st}).outside)
}

// CheckChange decides whether a restricted caller may write back an operation. Permissions are
// checked when it is applied.
func (c *Caller) CheckChange(st *state.State, change *pb.ChangeBehind) error {
	if c.Export.ReadOnly {
		return c.readOnly()
	}
	s := &scope{Caller: c, st: st}
	for _, ino := range [...]uint64{change.Inode, change.Parent, change.NewParent, change.Replaced} {
		if ino != 0 && s.outside(ino) {
			return proto.E(proto.Stale, "write back", wire.InodeName(ino), "")
		}
	}
	return nil
}
