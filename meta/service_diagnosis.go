package meta

import (
	"cmp"
	"context"
	"fmt"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/loadreport"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// diagnosisServer implements pb.DiagnosisServer.
type diagnosisServer struct {
	pb.UnimplementedDiagnosisServer
	master *Master
}

// waitInTerm is inTerm for a handler that waits for mounts. Its context ends with the term.
func waitInTerm(ctx context.Context, m *Master, handle func(context.Context, *term) error) error {
	return inTerm(m, func(t *term) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(t.tasks.Context(), cancel)()
		err := handle(ctx, t)
		if t.tasks.Context().Err() != nil {
			return wire.Stopping("wait for mounts")
		}
		return err
	})
}

// Top reports the calls that programs make on mounts.
func (s diagnosisServer) Top(ctx context.Context, req *pb.TopRequest) (reply *pb.TopReply, err error) {
	if _, known := pb.TopRequest_By_name[int32(req.By)]; !known {
		return nil, proto.E(proto.NotSupported, "", "", "this master cannot group the load in that way; upgrade it")
	}
	if peer := entryOf(ctx).Peer; req.By != pb.TopRequest_CLIENT && peer != nil && peer.Role != auth.RoleAdmin {
		return nil, proto.E(proto.NotPermitted, "", "", fmt.Sprintf("%q has the role %s, and users, processes and paths need the role admin", peer.Name, peer.Role))
	}
	err = waitInTerm(ctx, s.master, func(ctx context.Context, t *term) error {
		reply = t.mounts.Top(ctx, req.By, func(dir proto.InodeID) (path string, ok bool) {
			t.store.Read(func(st *state.State) { path, ok = st.PathBelow(proto.RootInode, dir) })
			return path, ok
		})
		return nil
	})
	return reply, err
}

// LimitSession passes a change of limits on to a mount.
func (s diagnosisServer) LimitSession(ctx context.Context, req *pb.LimitSessionRequest) (reply *pb.LimitSessionReply, err error) {
	id := proto.SessionID(req.Session)
	fail := func(kind proto.Kind, detail string) error {
		return proto.E(kind, "limit", wire.SessionName(id), detail)
	}
	err = waitInTerm(ctx, s.master, func(ctx context.Context, t *term) error {
		if !t.sessions.IsLive(id) {
			return fail(proto.NotFound, "there is no such session; see 'distrifs sessions list'")
		}
		if reply = t.mounts.Limit(ctx, id, cmp.Or(req.Change, &pb.LimitChange{})); reply == nil {
			return fail(proto.NotSupported, "it is not a mount, or has not reached this leader")
		}
		return nil
	})
	return reply, err
}

func describeLimit(_ auditedCall, req *pb.LimitSessionRequest) action {
	return action{"change", "changed", fmt.Sprintf("the limits of session %v (%s)", proto.SessionID(req.Session), loadreport.DescribeChange(req.Change))}
}
