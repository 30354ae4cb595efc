package access

import (
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/listing"
	"github.com/distrifs/distrifs/proto/pb"
)

// Reader gives access to the state; it is the store.
type Reader interface{ Read(func(*state.State)) }

// issuer adds tokens to one reply.
type issuer struct {
	*Caller
	store   Reader
	cluster proto.ClusterID
}

// AddTokens completes the chunk locations in the reply to req. It must not run inside store.Read.
func (c *Caller) AddTokens(store Reader, cluster proto.ClusterID, req, reply any) {
	if c.Keys == nil {
		return
	}
	i := issuer{c, store, cluster}
	EachFile(req, reply, i.file)
	if reply, ok := reply.(*pb.ReadDirReply); ok {
		i.listing(reply.GetEntries())
		for _, also := range reply.GetAlso() {
			i.listing(also.Entries)
		}
	}
}

// EachFile visits the chunk locations in the reply to req, by file. It leaves out those of listings,
// which are only for reading.
func EachFile(req, reply any, visit func(inode uint64, locations []*pb.ChunkLocation)) {
	file := func(inode uint64, locations ...*pb.ChunkLocation) {
		if len(locations) > 0 && locations[0] != nil {
			visit(inode, locations)
		}
	}
	switch reply := reply.(type) {
	case *pb.AttrReply:
		file(reply.GetAttr().GetInode(), reply.GetFirst())
	case *pb.RenameReply:
		file(reply.GetInode(), reply.GetMoved().GetFirst())
	case *pb.SetLockReply:
		file(reply.GetAttr().GetInode(), reply.GetFirst())
	case *pb.CreateReply:
		file(reply.GetAttr().GetInode(), reply.GetChunk())
	case *pb.OpenReply:
		file(reply.GetAttr().GetInode(), reply.GetChunks()...)
	case *pb.ChunkLocations:
		file(inodeOf(req), reply.GetChunks()...)
	case *pb.ChunkLocation:
		file(inodeOf(req), reply)
	case *pb.ReserveReply:
		for n, location := range reply.GetChunks() {
			file(reply.Files[n], location)
		}
	}
}

func inodeOf(req any) uint64 { return req.(interface{ GetInode() uint64 }).GetInode() }

// rights needs the state only under root squash.
func (i issuer) rights(inode uint64) (read, write bool) {
	if !i.Squashed() {
		return true, !i.Export.GetReadOnly()
	}
	ino := proto.InodeID(inode)
	i.store.Read(func(st *state.State) { read, write = i.MayRead(st, ino), i.MayWrite(st, ino) })
	return read, write
}

func (i issuer) access(chunk, version uint64) auth.ChunkAccess {
	return auth.ChunkAccess{
		Identity: i.Identity, Chunk: i.cluster.ChunkUUID(proto.ChunkID(chunk)),
		Version: proto.Version(version), Right: proto.RightRead,
	}
}

func (i issuer) file(inode uint64, locations []*pb.ChunkLocation) {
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

func (i issuer) listing(entries *pb.Entries) {
	listing.SetTokens(entries, func(e *listing.Entry) proto.ChunkToken {
		if read, _ := i.rights(e.Inode); !read {
			return proto.ChunkToken{}
		}
		return i.Keys.Issue(i.access(e.First.Chunk, e.First.Version))
	})
}
