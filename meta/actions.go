package meta

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"strings"
	"time"

	protobuf "google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// action is an operator's request in words.
type action struct{ verb, past, object string }

// recordAction makes an event of an audited call, also in an open cluster.
func (m *Master) recordAction(ctx context.Context, method string, req, reply any, err error) {
	a := m.describe(ctx, method, req, reply)
	if a.verb == "" {
		return
	}
	who := entryOf(ctx).Who()
	if host, open := strings.CutPrefix(who, "anonymous@"); open {
		who = "an operator at " + strings.Replace(host, "local", "the master's host", 1)
	}
	verb := a.past
	if err != nil {
		verb, err = "could not "+a.verb, errors.New(auth.RedactTokens(cmp.Or(proto.ToFailure(err).Detail, err.Error())))
	}
	m.events.Action(auth.RedactTokens(fmt.Sprintf("%s %s %s", who, verb, a.object)), err)
}

// describe returns no verb for a call that changes nothing, or that has an event of its own.
func (m *Master) describe(ctx context.Context, method string, req, reply any) action {
	switch req := req.(type) {
	case *pb.JoinMasterRequest:
		return action{}
	case *pb.FsckRequest:
		if req.Resolve != 0 {
			return action{"start", "started", fmt.Sprintf("fsck --resolve %016x --keep %d", req.Resolve, req.Keep)}
		}
		if !req.Repair {
			return action{}
		}
		return action{"start", "started", "fsck --repair"}
	case *pb.VolumeRequest:
		return action{"create", "created", fmt.Sprintf("the volume %.300s", clusterPath(ctx, req))}
	case *pb.SetQuotaRequest:
		return action{"change", "changed", fmt.Sprintf("the quota of %.300s (%s)", clusterPath(ctx, req), diagnosis.QuotaSubject(&pb.Account{Scope: req.Scope, Id: req.Id}))}
	case *pb.SetTrashRequest:
		return action{"change", "changed", fmt.Sprintf("the trash of %.300s", clusterPath(ctx, req))}
	case *pb.SetPolicyRequest:
		return describePolicy(ctx, req, reply)
	case *pb.CreateSnapshotRequest:
		if created, _ := reply.(*pb.CreateSnapshotReply); created != nil && created.Snapshot == nil {
			return action{} // the request will be repeated
		}
		return action{"take", "took", fmt.Sprintf("the snapshot %.300q of %.300s", req.Name, clusterPath(ctx, req))}
	case *pb.DeleteSnapshotRequest:
		return action{"delete", "deleted", fmt.Sprintf("snapshot %d of %.300s", req.Id, clusterPath(ctx, req))}
	case *pb.LockVolumeRequest:
		return action{"lock", "locked", fmt.Sprintf("the volume %.300s", clusterPath(ctx, req))}
	case *pb.UnlockVolumeRequest:
		return action{"unlock", "unlocked", fmt.Sprint("volume ", req.Volume)}
	case *pb.SetMirrorRequest:
		role := strings.ToLower(req.Mirror.GetRole().String())
		return action{"set", "set", fmt.Sprintf("the role of %.300s in the mirror with %.300q to %s", clusterPath(ctx, req), req.Mirror.GetPeer(), role)}
	case *pb.SetScheduleRequest:
		return action{"change", "changed", fmt.Sprintf("the snapshot schedule of %.300s", clusterPath(ctx, req))}
	case *pb.OperateRequest:
		return m.describeOperation(req)
	case *pb.EndSessionRequest:
		return action{"end", "ended", fmt.Sprintf("session %v", proto.SessionID(req.Session))}
	case *pb.WebLoginRequest:
		return action{"get", "got", "a link to the web page"}
	case *pb.BackupRequest:
		return action{"start", "started", "a backup"}
	case *pb.WriteOffRequest:
		return action{"write off", "wrote off", m.chunkserverNames(req.Nodes...)}
	case *pb.PurgeQuarantineRequest:
		return action{"purge", "purged", "the quarantine of " + m.chunkserverNames(req.Node)}
	case *pb.RemoveMasterRequest:
		return action{"remove", "removed", "the master " + req.Address}
	case *pb.TransferLeaderRequest:
		return action{"transfer", "transferred", "the leadership to " + req.Address}
	case *pb.CreateTokenRequest:
		return describeToken(req, reply)
	case *pb.RevokeRequest:
		if method == pb.Security_RevokeToken_FullMethodName {
			return action{"revoke", "revoked", "the join token " + req.Name}
		}
		return action{"revoke", "revoked", "the identity " + req.Name}
	}
	object := path.Base(method)
	req.(protobuf.Message).ProtoReflect().Range(func(field protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		if kind := field.Kind(); kind != protoreflect.BytesKind && kind != protoreflect.MessageKind && !field.IsList() { // secrets are bytes
			object += fmt.Sprintf(", %s %v", field.Name(), value)
		}
		return true
	})
	return action{"call", "called", object}
}

func describePolicy(ctx context.Context, req *pb.SetPolicyRequest, reply any) action {
	object := fmt.Sprintf("the policy of %.300s", clusterPath(ctx, req))
	if req.Recursive {
		object += " and everything below it"
	}
	if set, _ := reply.(*pb.SetPolicyReply); set != nil {
		object += " to " + proto.PolicyOf(set.Policy).String()
	}
	return action{"set", "set", object}
}

func describeToken(req *pb.CreateTokenRequest, reply any) action {
	object := "a join token"
	if info, _ := reply.(*pb.TokenInfo); info != nil {
		object = "the join token " + info.Id
	}
	if object += " for the role " + req.Role; req.Name != "" {
		object += " and the name " + req.Name
	}
	if dir := req.Export.GetPath(); dir != "" {
		object += ", limited to " + dir
	}
	return action{"create", "created", object}
}

func (m *Master) describeOperation(req *pb.OperateRequest) action {
	a, node := action{"end", "ended", "rebalancing"}, m.chunkserverNames(req.Node)
	if req.On {
		a.verb, a.past = "start", "started"
	}
	switch {
	case req.FeatureLevel != 0:
		return action{"raise", "raised", fmt.Sprintf("the feature level to %d", req.FeatureLevel)}
	case req.Move == pb.Move_MOVE_DECOMMISSION:
		a.object = "the decommissioning of " + node
	case req.Move == pb.Move_MOVE_MAINTENANCE && req.On:
		a.object = fmt.Sprintf("%v of maintenance on %s", time.Duration(req.Seconds)*time.Second, node)
	case req.Move == pb.Move_MOVE_MAINTENANCE:
		a.object = "the maintenance of " + node
	}
	return a
}

func (m *Master) chunkserverNames(nodes ...uint32) string {
	t, _ := m.currentTerm()
	var names []string
	for _, node := range nodes {
		name := fmt.Sprintf("#%d", node)
		if t != nil {
			name = t.nodes.Name(proto.NodeID(node))
		}
		names = append(names, "chunkserver "+name)
	}
	return cmp.Or(strings.Join(names, ", "), "the absent chunkservers")
}
