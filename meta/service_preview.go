package meta

import (
	"context"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto/pb"
)

func (t *term) previewLoss(ctx context.Context, r *request, req *pb.PreviewLossRequest) (*pb.PreviewLossReply, error) {
	dir, err := t.findDirectory(ctx, sessionless(&r.Call), r.Peer.Root(), string(req.Path))
	if err != nil {
		return nil, err
	}
	if req.Trash != nil {
		t.settleUsage(ctx, dir.Volume)
		return t.trash.PreviewSet(ctx, &r.Call, dir, req.Trash, t.aging.Ages())
	}
	if err := t.trees.MayRemoveVolume(&r.Call, dir.Inode); err != nil {
		return nil, err
	}
	if err := t.flushWrites(ctx, r, dir.Volume); err != nil {
		return nil, err
	}
	reply := &pb.PreviewLossReply{}
	t.store.Read(func(st *state.State) {
		tree := st.Tree(dir.Volume)
		reply.Names, reply.Bytes = tree.Files+max(tree.Directories, 1)-1, tree.Bytes // without its root
		reply.Trash = &pb.TrashSetting{KeepNs: int64(st.ShortestTrashKeep(dir.Volume))}
	})
	return reply, nil
}

// flushWrites has clients write back what they hold in a volume, so that the state shows it.
func (t *term) flushWrites(ctx context.Context, r *request, volume uint32) error {
	err := t.leases.FlushWrites(ctx, state.VolumeSet{volume: true})
	t.writeback.Flush()
	return r.Named(err)
}
