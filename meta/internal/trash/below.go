package trash

import (
	"context"
	"slices"

	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// UntrashBelow is Untrash for a user of a mount, who may name any inode, but must get only to those
// below the directory that it has opened.
func (s *Service) UntrashBelow(ctx context.Context, r *session.Call, req *pb.UntrashRequest) (*pb.UntrashReply, error) {
	if err := s.admitBelow(ctx, r, req); err != nil {
		return nil, err
	}
	return s.Untrash(ctx, r, &pb.UntrashRequest{Items: req.Items})
}

// admitBelow makes what the caller cannot reach look as if it did not exist, and checks the quotas.
func (s *Service) admitBelow(ctx context.Context, r *session.Call, req *pb.UntrashRequest) error {
	if len(req.Items) > maxUntrash || len(req.Needs) > maxNeeds {
		return r.Fail(proto.TooLarge, "")
	}
	readOnly, refused := map[proto.InodeID]bool{}, false
	for _, dir := range req.ReadOnly {
		readOnly[proto.InodeID(dir)] = true
	}
	s.cfg.FlushWriteBack()
	s.cfg.Store.Read(func(st *state.State) {
		reach := st.ReachFrom(proto.InodeID(req.Place.GetTop()), r.Cred)
		for _, item := range req.Items {
			if !reach.Directory(proto.InodeID(item.Parent)) {
				item.Parent = 0
			}
			reached, fixed := reach.Entry(state.TrashID{Inode: proto.InodeID(item.Inode), Sequence: item.Sequence}, readOnly)
			if refused = refused || fixed; !reached {
				item.Sequence = 0 // no entry has it, but a repetition is still recognized
			}
		}
		req.Needs = slices.DeleteFunc(req.Needs, func(need *pb.UntrashNeed) bool {
			return !reach.Directory(proto.InodeID(need.Directory))
		})
	})
	if refused {
		return r.Fail(proto.ReadOnly, "a directory in it is mounted read-only; restore the other names one by one")
	}
	err := s.checkNeeds(ctx, r, req.Needs)
	ofOthers := func(need *pb.UntrashNeed) bool {
		return need.Inode == 0 && (need.Uid != r.Cred.UID || !r.Cred.InGroup(need.Gid))
	}
	if proto.KindOf(err) == proto.QuotaExceeded && r.Cred.UID != 0 && slices.ContainsFunc(req.Needs, ofOthers) {
		return r.Fail(proto.QuotaExceeded, "") // the detail could have the usage of others
	}
	return err
}
