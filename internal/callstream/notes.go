package callstream

import (
	"context"

	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/proto/pb"
)

// NoteRecall tells the client of a carried call that its handler is waiting for a recall, or was. It
// does not block. A note may replace the one before it, and a unary RPC gets none.
func NoteRecall(ctx context.Context, note *pb.RecallWait) {
	call, carried := grpc.ServerTransportStreamFromContext(ctx).(*serverCall)
	if !carried || call.note.Swap(note) != nil {
		return
	}
	s := call.stream
	s.answered.Go(func() {
		s.sending <- struct{}{}
		defer func() { <-s.sending }()
		if note := call.note.Swap(nil); s.ctx.Err() == nil {
			_ = s.rpc.Send(&pb.CallReply{Tag: call.request.Tag, More: true, Recall: note}) // as in send
		}
	})
}
