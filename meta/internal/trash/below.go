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

// PurgeOwn is Purge for a user of a mount. It leaves the inodes of others, who may want them back.
func (s *Service) PurgeOwn(ctx context.Context, r *session.Call, req *pb.PurgeTrashRequest) (*pb.PurgeTrashReply, error) {
	return s.purge(ctx, r, req, func(e state.TrashEntry) bool { return e.UID == r.Cred.UID })
}

// OwnBytes measures the caller's files that only the trash of a volume keeps.
func (s *Service) OwnBytes(ctx context.Context, r *session.Call, volume uint32) (uint64, error) {
	snapshot, release, err := s.view(ctx, r)
	if err != nil {
		return 0, err
	}
	defer release()
	return snapshot.TrashBytesOf(volume, r.Cred.UID), nil
}

func inodeSet(ids []uint64) map[proto.InodeID]bool {
	set := map[proto.InodeID]bool{}
	for _, id := range ids {
		set[proto.InodeID(id)] = true
	}
	return set
}

// admitBelow makes what the caller cannot reach look as if it did not exist, and checks the quotas.
func (s *Service) admitBelow(ctx context.Context, r *session.Call, req *pb.UntrashRequest) error {
	if len(req.Items) > maxUntrash || len(req.Needs) > maxNeeds {
		return r.Fail(proto.TooLarge, "")
	}
	readOnly, refused := inodeSet(req.ReadOnly), false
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
