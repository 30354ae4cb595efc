package peer

import (
	"fmt"
	"io"

	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/meta/internal/consensus"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

type incoming = grpc.ClientStreamingServer[pb.PeerMessage, pb.PeerReply]

var (
	errStopping = proto.E(proto.Unavailable, "", "", "the master is being stopped")
	errReplaced = proto.E(proto.Exists, "", "", "a restore has replaced the sender's group")
)

// Exchange receives another member's messages.
func (t *Transport) Exchange(stream incoming) error {
	return t.handle(stream, func(hello *pb.PeerHello) error {
		for {
			m, err := stream.Recv()
			if err == io.EOF { // the sender is replacing its connection
				return stream.SendAndClose(&pb.PeerReply{})
			}
			if err != nil {
				t.node.Disconnected(hello.From)
				return err
			}
			if err = t.node.Receive(hello, m); err != nil {
				t.node.Disconnected(hello.From)
				if err != error(consensus.ErrRemoved) { // that concerns the sender
					t.cfg.Group.Retire(err)
				}
				return err
			}
		}
	})
}

// IsFromFormerMember reads the hello of a stream that is not admitted, and reports whether its sender
// has been removed from the group.
func (t *Transport) IsFromFormerMember(stream grpc.ServerStream) bool {
	var first pb.PeerMessage
	if stream.RecvMsg(&first) != nil {
		return false
	}
	id, hello := t.cfg.Group.Identity(), first.GetHello()
	_, member := t.node.View().Membership.Find(hello.GetFrom())
	return id.Group != 0 && hello.GetGroup() == id.Group && !member
}

// Install receives a snapshot.
func (t *Transport) Install(stream incoming) error {
	err := t.handle(stream, func(hello *pb.PeerHello) error {
		announcement, err := stream.Recv()
		if err != nil {
			return err
		}
		snapshot, err := t.node.DecodeSnapshot(hello, announcement)
		if err != nil {
			return err
		}
		return t.cfg.Group.ReceiveSnapshot(hello, snapshot, &snapshotReader{stream: stream})
	})
	if err != nil {
		return err
	}
	return stream.SendAndClose(&pb.PeerReply{})
}

// handle checks a stream's hello and runs receive. Only the handler's return interrupts a Recv, so
// that runs on a goroutine of its own.
func (t *Transport) handle(stream incoming, receive func(*pb.PeerHello) error) error {
	done := make(chan error, 1)
	go func() {
		first, err := stream.Recv()
		if err == nil {
			err = t.check(first.GetHello())
		}
		if err == nil {
			if t.cfg.Called != nil {
				t.cfg.Called(stream.Context(), first.GetHello().From)
			}
			err = receive(first.GetHello())
		}
		done <- err
	}()
	select {
	case err := <-done:
		return err
	case <-t.ctx.Done():
		return errStopping
	}
}

func (t *Transport) check(hello *pb.PeerHello) error {
	if hello == nil || hello.Group == 0 || len(hello.Address) > consensus.MaxAddress {
		return proto.E(proto.Malformed, "", "", "the first message must be a valid hello")
	}
	id, why := t.cfg.Group.Identity(), ""
	if id.Group != hello.Group && t.cfg.Foreign(hello) {
		return errReplaced
	}
	switch {
	case id.Group == 0:
		why = "belongs to no group; its directory is new or restored"
	case id.Cluster.String() != hello.Cluster:
		why = fmt.Sprintf("belongs to cluster %v", id.Cluster)
	case id.Group != hello.Group:
		why = "belongs to another group of this cluster; one of the two was restored from a backup"
	case id.Self != hello.To:
		why = "is another member; it has replaced that one, or has the wrong directory"
	default:
		return nil
	}
	return proto.E(proto.WrongCluster, "", "", "the master at that address "+why)
}

type snapshotReader struct {
	stream incoming
	rest   []byte
}

// Read returns io.EOF only if the sender has closed the stream, which it does after the last piece.
func (r *snapshotReader) Read(p []byte) (int, error) {
	for len(r.rest) == 0 {
		m, err := r.stream.Recv()
		if err != nil {
			return 0, err
		}
		r.rest = m.GetState()
	}
	n := copy(p, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}
