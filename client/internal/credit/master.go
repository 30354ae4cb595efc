package credit

import (
	"context"

	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

type remote struct {
	sessions *session.Manager
	rpc      pb.CreditClient
}

// NewMaster returns the Master behind a connection.
func NewMaster(sessions *session.Manager, conn grpc.ClientConnInterface) Master {
	return remote{sessions, pb.NewCreditClient(conn)}
}

// Borrow implements Master.
func (m remote) Borrow(ctx context.Context, req *pb.BorrowRequest) (*pb.BorrowReply, error) {
	return session.Call(ctx, m.sessions, fstypes.Cred{}, "write to", wire.InodeName(req.Inode), func(ctx context.Context, who *pb.Caller) (*pb.BorrowReply, error) {
		req.Caller = who
		return m.rpc.Borrow(ctx, req)
	})
}

// ReturnCredit implements Master.
func (m remote) ReturnCredit(ctx context.Context, r *pb.CreditRecall) error {
	_, err := session.Call(ctx, m.sessions, fstypes.Cred{}, "return credit", proto.Ref{}, func(ctx context.Context, who *pb.Caller) (*pb.ReturnCreditReply, error) {
		return m.rpc.Return(ctx, &pb.ReturnCreditRequest{Caller: who, Recall: r})
	})
	return err
}
