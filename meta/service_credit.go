package meta

import (
	"context"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func (t *term) returnCredit(_ context.Context, r *request, req *pb.ReturnCreditRequest) (*pb.ReturnCreditReply, error) {
	t.quotas.Return(r.Session.ID, req.Recall)
	return &pb.ReturnCreditReply{}, nil
}

// admitCost finds memory for a command, and holds room in the quotas for it until the request ends.
// Only a request's first call counts for the quotas.
func (s *requests) admitCost(ctx context.Context, r *request, c state.Command) (err error) {
	if s.store.Admit(c) != nil {
		s.freeMemory(ctx)
		if err := s.store.Admit(c); err != nil {
			return r.Wrap(err)
		}
	}
	if r.releaseQuota == nil && s.quotas.Enabled() {
		r.releaseQuota, err = s.quotas.Admit(ctx, &r.Call, func(st *state.State) []state.Cost { return st.Costs(c) })
	}
	return err
}

// limitAssignment returns how many chunks from an index on a file may get. A volume without room
// gets none that a client has not paid for.
func (s *dataService) limitAssignment(r *request, ino proto.InodeID, first uint64, count int) (_ int, err error) {
	if !s.quotas.Enabled() {
		return count, nil
	}
	s.store.Read(func(st *state.State) {
		v, _ := st.VolumeOf(ino)
		if err = s.quotas.CheckUnasked(st, r.Session.ID, v.ID, false); err == nil {
			return
		}
		paid := len(st.BlocksWithin(ino, s.cluster.ChunkBlocks(first))) > 0
		st.FileChunks(ino, first, 1, func(state.Chunk) bool {
			paid = true
			return false
		})
		if paid {
			count, err = 1, nil
		}
	})
	if err != nil {
		return 0, r.Fail(proto.QuotaExceeded, proto.ToFailure(err).Detail)
	}
	return count, nil
}

func (s *sessionService) sendCreditRecall(stream sessionStream, id proto.SessionID) error {
	recall := s.quotas.Recall(id)
	if recall == nil {
		return nil
	}
	return stream.Send(&pb.SessionEvent{Event: &pb.SessionEvent_CreditRecall{CreditRecall: recall}})
}
