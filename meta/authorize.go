package meta

import (
	"context"
	"path"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protojson"
	protobuf "google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/meta/internal/access"
	"github.com/distrifs/distrifs/meta/internal/activity"
	"github.com/distrifs/distrifs/meta/internal/security"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// authorize checks a call against its row, and puts its caller into the context for the checks
// of exports. It judges the peer anew, so nothing depends on how soon its connection is closed.
func (m *Master) authorize(ctx context.Context, method string) (context.Context, error) {
	entry, policy := entryOf(ctx), m.security.Policy()
	var err error
	switch {
	case entry.Peer != nil:
		err = m.security.Check(*entry.Peer)
	case !m.security.IsOpen():
		err = auth.ErrNoCredentials
	}
	if err == nil {
		err = rpcs[method].allows(entry.Peer, policy.Phase())
	}
	if err != nil && policy.State != nil {
		m.audit.Refused(entry.Who(), method, err)
	}
	if err != nil || entry.Peer == nil {
		return ctx, err
	}
	policy = m.security.Policy() // not older than the check, so it has the identity's export
	if entry.Peer.Restricted && policy.Export(entry.Peer.ID) == nil {
		return nil, auth.ErrNoCredentials
	}
	return access.With(ctx, access.Caller{
		Identity: entry.Peer.ID, Name: entry.Peer.Name, Export: policy.Export(entry.Peer.ID),
		Admin: entry.Peer.Role == auth.RoleAdmin, Keys: policy.Keys, AnySquashed: policy.AnySquashed, Exported: policy.Exported,
		Refused: func(what string, why error) { m.audit.Refused(entry.Who(), what, why) },
	}), nil
}

func (m *Master) authorizeUnary(ctx context.Context, req any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	ctx, err := m.authorize(ctx, info.FullMethod)
	if err != nil {
		return nil, err
	}
	if rpcs[info.FullMethod].audit != nil {
		ctx = context.WithValue(ctx, auditNoteKey{}, &auditNote{})
	}
	reply, err := handle(ctx, req)
	if registered, ok := reply.(*pb.RegisterDataNodeReply); ok && err == nil && registered.Reconciliation == nil && entryOf(ctx).Peer != nil {
		registered.Security = m.security.Policy().Node
	}
	if m.auditCall(ctx, info.FullMethod, req, reply, err); err != nil {
		return reply, err
	}
	return m.announce(ctx, reply), nil
}

const maxAuditedPath = 1024 // bytes

// auditCall records a call whose row asks for that. A call that is unavailable will be repeated.
func (m *Master) auditCall(ctx context.Context, method string, req, reply any, err error) {
	describe := rpcs[method].audit
	if describe == nil || proto.KindOf(err) == proto.Unavailable {
		return
	}
	call := auditedCall{ctx, m, method, req, reply}
	job, by, record := call.job(err), activity.Operator, m.audit.Action
	if noteOf(ctx).byMirror { // the audit log has it all the same
		by = activity.Mirror
	} else if call.namesUsersPath(err) {
		by = activity.Client
	}
	if job != nil {
		if !m.jobs.isNew(call, job, m.cfg.Now()) {
			return
		}
		if err = job.failure; job.user != activity.Operator {
			by, record = job.user, m.audit.UserAction
		}
	}
	if recordAction(call, by, describe(call), err); m.security.Policy().State == nil {
		return
	}
	details := []any{"request", withoutBytes(req.(protobuf.Message))}
	if named, ok := req.(pathRequest); ok {
		path := clusterPath(ctx, named)
		details = append(details, "path", auth.RedactTokens(path[:min(len(path), maxAuditedPath)]))
	} else if job != nil {
		details = append(details, "path", auth.RedactTokens(job.path))
	}
	if token, ok := reply.(*pb.TokenInfo); ok && err == nil {
		details = append(details, "token", token.Id)
	}
	if err != nil {
		details = append(details, "failed", auth.RedactTokens(err.Error()))
	}
	record(entryOf(ctx).Who(), path.Base(method), details...)
}

// withoutBytes describes a request without its fields of type bytes, which is where secrets are.
func withoutBytes(req protobuf.Message) string {
	m := protobuf.Clone(req).ProtoReflect()
	m.Range(func(field protoreflect.FieldDescriptor, _ protoreflect.Value) bool {
		if field.Kind() == protoreflect.BytesKind {
			m.Clear(field)
		}
		return true
	})
	text := protojson.MarshalOptions{UseProtoNames: true}.Format(m.Interface())
	return auth.RedactTokens(text[:min(len(text), 1024)])
}

func (m *Master) authorizeStream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
	ctx, err := m.authorize(stream.Context(), info.FullMethod)
	if err != nil {
		return err
	}
	return handle(srv, &authorizedStream{ServerStream: stream, ctx: ctx, master: m, method: info.FullMethod})
}

// authorizedStream adds the security state to what the master sends on a stream.
type authorizedStream struct {
	grpc.ServerStream
	ctx    context.Context
	master *Master
	method string

	received bool             // belongs to the receiver
	told     *security.Policy // to a chunkserver; belongs to the sender
}

func (s *authorizedStream) Context() context.Context { return s.ctx }

func (s *authorizedStream) RecvMsg(message any) error {
	if err := s.ServerStream.RecvMsg(message); err != nil || s.received {
		return err
	}
	s.received = true
	if first, ok := message.(*pb.HeartbeatRequest); ok && entryOf(s.ctx).Peer != nil {
		context.AfterFunc(s.ctx, s.master.security.NodeConnected(proto.NodeID(first.Node)))
	}
	s.master.auditCall(s.ctx, s.method, message, nil, nil)
	return nil
}

// SendMsg tells a chunkserver of a change with the next command, so no heartbeat is answered, and
// its lease renewed, before it knows of a revocation.
func (s *authorizedStream) SendMsg(message any) error {
	switch m := message.(type) {
	case *pb.SessionEvent:
		if welcome := m.GetWelcome(); welcome != nil {
			welcome.Security = s.master.security.Policy().State
		} else if alive := m.GetAlive(); alive != nil {
			alive.Security = s.master.security.Policy().State
		}
	case *pb.NodeCommand:
		if policy := s.master.security.Policy(); policy.State != nil && policy != s.told {
			m = protobuf.CloneOf(m)
			if s.told, m.Phase, message = policy, policy.Phase(), m; entryOf(s.ctx).Peer != nil {
				m.Security = policy.Node
			}
		}
	}
	return s.ServerStream.SendMsg(s.master.announce(s.ctx, message))
}
