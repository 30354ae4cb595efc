package sim

import (
	"context"
	"hash/crc32"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/distrifs/distrifs/proto/pb"
)

// watchCalls returns a client's stream interceptor, which counts the calls on its stream of calls.
// One client in four gets no such stream, and makes unary RPCs as older ones do.
func (c *cluster) watchCalls(host string) grpc.StreamClientInterceptor {
	unary := (c.seed+uint64(crc32.ChecksumIEEE([]byte(host))))%4 == 0
	return func(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
		if method != pb.Calls_Carry_FullMethodName {
			return open(ctx, desc, conn, method, opts...)
		}
		if unary {
			return nil, status.Error(codes.Unimplemented, "this client makes unary RPCs")
		}
		stream, err := open(ctx, desc, conn, method, opts...)
		return countedCalls{stream, c.history}, err
	}
}

type countedCalls struct {
	grpc.ClientStream
	history *history
}

func (s countedCalls) SendMsg(message any) error {
	for range message.(*pb.CallBatch).Calls {
		s.history.count("calls on a stream")
	}
	return s.ClientStream.SendMsg(message)
}
