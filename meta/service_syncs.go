package meta

import (
	"context"
	"math"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const maxSyncedFiles = 4096 // in one request

func (t *term) pushSize(ctx context.Context, r *request, req *pb.PushSizeRequest) (*pb.PushSizeReply, error) {
	if req.Size > math.MaxInt64 {
		return nil, r.Fail(proto.FileTooBig, "")
	}
	return r.PushSize(ctx, proto.InodeID(req.Inode), req.Size)
}

// reportSyncs needs no permission on the files: a false report only turns a loss into an alarm.
func (t *term) reportSyncs(_ context.Context, r *request, req *pb.ReportSyncsRequest) (*pb.ReportSyncsReply, error) {
	if len(req.Files) > maxSyncedFiles {
		return nil, r.Fail(proto.TooLarge, "at most 4096 files")
	}
	files := make([]state.SyncedFile, len(req.Files))
	for i, f := range req.Files {
		files[i] = state.SyncedFile{Inode: proto.InodeID(f.Inode), Size: f.Size, Change: f.Change}
	}
	reply := &pb.ReportSyncsReply{}
	if req.Freed != 0 {
		t.store.Read(func(st *state.State) { reply.Discarded = state.UnsyncedOf(st).Discarded(proto.ChunkID(req.Freed)) })
	}
	return reply, r.Wrap(t.durability.MarkSynced(files))
}
