package access

import (
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/listing"
	"github.com/distrifs/distrifs/proto/pb"
)

// Issuer completes the chunk locations in one reply. It must not be used inside store.Read.
type Issuer struct {
	*Caller
	Store       *store.Store
	Cluster     proto.ClusterID
	Session     proto.SessionID // of the request, or 0
	VolumeLocks []uint32        // of the request; see pb.Caller
	CheckLocks  bool            // a volume may be locked
}

// File completes locations of one file. A single location may be nil.
//
// It tells a caller that the chunks of a volume that it is locked out of are shared. The caller then
// gets no token to write, and must ask for a copy, which is refused. A location that was checked
// before the lock has an old fence number.
func (i Issuer) File(inode uint64, locations ...*pb.ChunkLocation) {
	if len(locations) == 0 || locations[0] == nil {
		return
	}
	if i.CheckLocks {
		var locked bool
		i.Store.Read(func(st *state.State) { locked = state.LockedOut(st, proto.InodeID(inode), i.Session, i.VolumeLocks) })
		for _, l := range locations {
			l.Shared = l.Shared || locked
		}
	}
	if i.Keys != nil {
		i.addTokens(inode, locations)
	}
}

// rights needs the state only under root squash.
func (i Issuer) rights(inode uint64) (read, write bool) {
	if !i.Squashed() {
		return true, !i.Export.GetReadOnly()
	}
	ino := proto.InodeID(inode)
	i.Store.Read(func(st *state.State) { read, write = i.MayRead(st, ino), i.MayWrite(st, ino) })
	return read, write
}

func (i Issuer) access(chunk, version uint64) auth.ChunkAccess {
	return auth.ChunkAccess{
		Identity: i.Identity, Chunk: i.Cluster.ChunkUUID(proto.ChunkID(chunk)),
		Version: proto.Version(version), Right: proto.RightRead,
	}
}

func (i Issuer) addTokens(inode uint64, locations []*pb.ChunkLocation) {
	read, write := i.rights(inode)
	for _, l := range locations {
		a := i.access(l.Chunk, l.Version)
		a.Fence = proto.Fence(l.Fence)
		if read {
			token := i.Keys.Issue(a)
			l.ReadToken = token[:]
			for _, shard := range l.Coding.GetShards() {
				token := i.Keys.Issue(i.access(shard.Chunk, shard.Version))
				shard.ReadToken = token[:]
			}
		}
		if !read && !write || len(l.Chain) == 0 {
			continue
		}
		if a.Right, a.Head = proto.RightSync, proto.NodeID(l.Chain[0].Node); write && !l.Shared {
			a.Right = proto.RightWrite
		}
		for _, hop := range l.Chain[1:] {
			a.Hops = auth.AppendHop(a.Hops, proto.NodeID(hop.Node), hop.Address)
		}
		token := i.Keys.Issue(a)
		l.ChainToken = token[:]
	}
}

// Listing adds tokens for the first chunks in a listing, which are only for reading.
func (i Issuer) Listing(entries *pb.Entries) {
	if i.Keys == nil {
		return
	}
	listing.SetTokens(entries, func(e *listing.Entry) proto.ChunkToken {
		if read, _ := i.rights(e.Inode); !read {
			return proto.ChunkToken{}
		}
		return i.Keys.Issue(i.access(e.First.Chunk, e.First.Version))
	})
}
