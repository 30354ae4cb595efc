package datarpc

import (
	"context"
	"fmt"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/atime"
	"github.com/distrifs/distrifs/client/internal/commit"
	"github.com/distrifs/distrifs/client/internal/metacache"
	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/client/internal/writeback"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Master makes the RPCs. All fields are required.
type Master struct {
	Sessions *session.Manager
	Cache    *metacache.Cache
	Atimes   *atime.Tracker
	Cred     fstypes.Cred // for calls that have no caller of their own
}

// GetChunkLocation implements chunkmap.Master.
func (m *Master) GetChunkLocation(ctx context.Context, req *pb.GetChunkLocationRequest) (*pb.ChunkLocations, error) {
	reply, _, err := session.Read(ctx, m.Sessions, m.Cred, "locate chunk of", wire.InodeName(req.Inode), proto.InodeID(req.Inode), func(ctx context.Context, who *pb.Caller) (*pb.ChunkLocations, error) {
		req.Caller = who
		return m.Sessions.Master().GetChunkLocation(ctx, req)
	})
	return reply, err
}

// AssignChunk implements chunkmap.Master.
func (m *Master) AssignChunk(ctx context.Context, req *pb.AssignChunkRequest) (*pb.ChunkLocations, error) {
	return session.Call(ctx, m.Sessions, m.Cred, "assign chunk of", wire.InodeName(req.Inode), func(ctx context.Context, who *pb.Caller) (*pb.ChunkLocations, error) {
		req.Caller = who
		return m.Sessions.Master().AssignChunk(ctx, req)
	})
}

// ReportChainFailure implements chunkmap.Master.
func (m *Master) ReportChainFailure(ctx context.Context, req *pb.ReportChainFailureRequest) (*pb.ChunkLocation, error) {
	return session.Call(ctx, m.Sessions, fstypes.Cred{}, "report chain failure of", proto.Ref{Chunk: proto.ChunkID(req.Chunk), Text: fmt.Sprint("version ", req.Version)}, func(ctx context.Context, who *pb.Caller) (*pb.ChunkLocation, error) {
		req.Caller = who
		return m.Sessions.Master().ReportChainFailure(ctx, req)
	})
}

// ReportCorrupt tells the master about a damaged replica.
func (m *Master) ReportCorrupt(ctx context.Context, req *pb.ReportCorruptRequest) error {
	_, err := session.Call(ctx, m.Sessions, m.Cred, "report corrupt", proto.Ref{Chunk: proto.ChunkID(req.Chunk)}, func(ctx context.Context, who *pb.Caller) (*pb.ReportCorruptReply, error) {
		req.Caller = who
		return m.Sessions.Master().ReportCorrupt(ctx, req)
	})
	return err
}

// GetAttr implements openfile.Master.
func (m *Master) GetAttr(ctx context.Context, ino proto.InodeID) (fstypes.Attr, error) {
	began := m.Cache.Begin()
	reply, _, err := session.Read(ctx, m.Sessions, m.Cred, "getattr", wire.InodeName(ino), ino, func(ctx context.Context, who *pb.Caller) (*pb.AttrReply, error) {
		return m.Sessions.Master().GetAttr(ctx, &pb.GetAttrRequest{Caller: who, Inode: uint64(ino)})
	})
	if err != nil {
		return fstypes.Attr{}, err
	}
	attr := wire.Attr(reply.Attr)
	m.Cache.Admit(began, reply.Grants).PutAttr(&attr)
	return attr, nil
}

// SetAttr implements openfile.Master.
func (m *Master) SetAttr(ctx context.Context, cred fstypes.Cred, ino proto.InodeID, set fstypes.SetAttr) (attr fstypes.Attr, mark writeback.Mark, err error) {
	if set.Atime != nil {
		if err := m.Atimes.Forget(ctx, ino); err != nil {
			return attr, mark, err
		}
	}
	if applied, ok := m.Cache.SetAttr(cred, ino, set); ok {
		return applied.Attr, applied.Mark, nil
	}
	blocks, mutation := m.cachedBlocks(ino), m.Cache.BeginAttrMutation(ino)
	reply, _, err := session.Mutate(ctx, m.Sessions, cred, "setattr", wire.InodeName(ino), func(ctx context.Context, who *pb.Caller) (*pb.AttrReply, error) {
		return m.Sessions.Master().SetAttr(ctx, &pb.SetAttrRequest{
			Caller: who, Inode: uint64(ino),
			Mode: set.Mode, Uid: set.UID, Gid: set.GID, Size: set.Size,
			Atime: wire.TimeSet(set.Atime), Mtime: wire.TimeSet(set.Mtime),
			DropSetIds: set.DropSetIDs, DropCapability: set.DropCapability, KnowsBlockMap: blocks.known,
		})
	})
	attr, err = finish(mutation, blocks, reply, err)
	return attr, mark, err
}

// Commit implements openfile.Master.
func (m *Master) Commit(ctx context.Context, ino proto.InodeID, req *commit.Request, valid func() error) (fstypes.Attr, error) {
	blocks, mutation := m.cachedBlocks(ino), m.Cache.BeginMutation(ino)
	reply, _, err := session.Mutate(session.ForCommit(ctx), m.Sessions, req.Writer, "commit", wire.InodeName(ino), func(ctx context.Context, who *pb.Caller) (*pb.AttrReply, error) {
		if err := valid(); err != nil {
			return nil, err
		}
		return m.Sessions.Master().Commit(ctx, &pb.CommitRequest{
			Caller: who, Inode: uint64(ino), Size: req.Size, Chunks: req.Chunks, Mtime: wire.Time(req.Mtime),
			Written: req.Written.Encode(nil), Modified: req.WireModified(0), KnowsBlockMap: blocks.known, Sync: req.WireSync(),
		})
	})
	if proto.KindOf(err) == proto.SessionExpired {
		// No attempt can be applied any more, so the inode need not become uncacheable. That would
		// cost the repeated commit its lease.
		mutation.End(nil, nil)
		return fstypes.Attr{}, err
	}
	return finish(mutation, blocks, reply, err)
}

// Fallocate implements openfile.Master.
func (m *Master) Fallocate(ctx context.Context, cred fstypes.Cred, req *pb.FallocateRequest) (fstypes.Attr, error) {
	ino := proto.InodeID(req.Inode)
	blocks, mutation := m.cachedBlocks(ino), m.Cache.BeginMutation(ino)
	req.KnowsBlockMap = blocks.known
	for {
		reply, _, err := session.Mutate(ctx, m.Sessions, cred, "fallocate", wire.InodeName(req.Inode), func(ctx context.Context, who *pb.Caller) (*pb.AttrReply, error) {
			req.Caller = who
			return m.Sessions.Master().Fallocate(ctx, req)
		})
		if err != nil || reply.Attr != nil || !req.Reserve {
			return finish(mutation, blocks, reply, err)
		}
		req.ReservedChunks = reply.ReservedChunks
	}
}

// ReserveSpace implements openfile.Master.
func (m *Master) ReserveSpace(ctx context.Context, cred fstypes.Cred, req *pb.ReserveSpaceRequest) error {
	_, err := session.Try(ctx, m.Sessions, cred, func(ctx context.Context, who *pb.Caller) (*pb.ReserveSpaceReply, error) {
		req.Caller = who
		return m.Sessions.Master().ReserveSpace(ctx, req)
	})
	return err
}

// CopyRange implements openfile.Master.
func (m *Master) CopyRange(ctx context.Context, cred fstypes.Cred, req *pb.CopyRangeRequest) (from, to fstypes.Attr, err error) {
	mutation := m.Cache.BeginMutation(proto.InodeID(req.From), proto.InodeID(req.To))
	reply, _, err := session.Mutate(ctx, m.Sessions, cred, "copy to", wire.InodeName(req.To), func(ctx context.Context, who *pb.Caller) (*pb.CopyRangeReply, error) {
		req.Caller = who
		return m.Sessions.Master().CopyRange(ctx, req)
	})
	if mutation.End(reply.GetGrants(), err); err != nil {
		return from, to, err
	}
	from, to = wire.Attr(reply.From), wire.Attr(reply.To)
	mutation.PutAttr(&from)
	mutation.PutAttr(&to)
	return from, to, nil
}

// finish ends a mutation and caches the attributes in its reply.
func finish(mutation *metacache.Mutation, blocks blockMap, reply *pb.AttrReply, err error) (fstypes.Attr, error) {
	if mutation.End(reply.GetGrants(), err); err != nil {
		return fstypes.Attr{}, err
	}
	attr := wire.Attr(reply.Attr)
	blocks.patch(&attr, reply.BlockMapPatch)
	mutation.PutAttr(&attr)
	return attr, nil
}
