package trash

import (
	"context"
	"time"

	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// lossHorizon makes the preview of a shorter time include what that would end within minutes. A
// mistyped unit destroys those files too before anybody notices.
const lossHorizon = 10 * time.Minute

// PreviewSet measures what Set would make the trash of a directory lose.
func (s *Service) PreviewSet(ctx context.Context, r *session.Call, dir state.Attr, wanted *pb.TrashSetting, ages state.Ages) (*pb.PreviewLossReply, error) {
	setting, err := s.checkSetting(r, wanted)
	if err != nil {
		return nil, err
	}
	var present state.TrashSetting
	s.cfg.Store.Read(func(st *state.State) { present, _ = st.TrashSetting(dir.Volume) })
	reply := &pb.PreviewLossReply{Trash: &pb.TrashSetting{KeepNs: int64(present.Keep), MaxBytes: present.Max}}
	snapshot, release, err := s.view(ctx, r)
	if err != nil {
		return nil, err
	}
	defer release()
	reply.Names, reply.Bytes = snapshot.TrashLoss(dir.Inode, setting, ages, lossHorizon)
	return reply, nil
}

// PreviewUntrash returns what UntrashBelow would answer for each item alone.
func (s *Service) PreviewUntrash(ctx context.Context, r *session.Call, req *pb.UntrashRequest) (*pb.UntrashReply, error) {
	if err := s.admitBelow(ctx, r, req); err != nil {
		return nil, err
	}
	reply := &pb.UntrashReply{}
	s.cfg.Store.Read(func(st *state.State) {
		for _, item := range req.Items {
			c, kind, reason := untrashOf(state.Header{Cred: r.Cred}, item), proto.NotFound, ""
			if st.MayUseTrash(c.Entry, r.Cred, r.Peer.Export.GetVolume()) {
				if kind, reason = c.Admit(st); kind == proto.OK && r.IsLockedOut(st, c.Parent) {
					kind = proto.ReadOnly
				}
			}
			reply.Failures = append(reply.Failures, &pb.Failure{Kind: uint32(kind), Detail: reason})
		}
	})
	return reply, nil
}
