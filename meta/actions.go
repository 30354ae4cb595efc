package meta

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/meta/internal/activity"
	"github.com/distrifs/distrifs/meta/internal/quota"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// action is an operator's request in words. It has no verb if the call changes nothing, or has an
// event of its own.
type action struct{ verb, past, object string }

// recordAction makes an event of an audited call, also in an open cluster.
func recordAction(c auditedCall, by activity.Actor, a action, err error) {
	if a.verb == "" {
		return
	}
	entry := entryOf(c.ctx)
	who := entry.Who()
	if open := entry.Peer == nil && entry.Claimed == nil; open && entry.Host() == auth.LocalHost {
		who = "an operator at the master's host"
	} else if open {
		who = "an operator at " + entry.Host()
	}
	verb := a.past
	if err != nil {
		verb, err = "could not "+a.verb, errors.New(auth.RedactTokens(cmp.Or(proto.ToFailure(err).Detail, err.Error())))
	}
	token, _ := c.req.(*pb.CreateTokenRequest)
	_, aboutFiles := c.req.(clientRequest)
	c.master.events.Record(activity.Action{
		By: by, Sentence: auth.RedactTokens(fmt.Sprintf("%s %s %s", who, verb, a.object)), Err: err,
		HasPaths: aboutFiles || token.GetExport() != nil || err != nil, // an error may name anything
	})
}

// auditNote is what only the handler of an audited call knows.
type auditNote struct {
	byMirror bool   // the call is a part of a mirror's rounds
	noChange bool   // it cancels what was not going on
	snapshot string // the name of the one that it deletes
}

type auditNoteKey struct{}

// noteOf returns the note of the call that a context belongs to.
func noteOf(ctx context.Context) *auditNote {
	if note, ok := ctx.Value(auditNoteKey{}).(*auditNote); ok {
		return note
	}
	return &auditNote{}
}

// auditedCall is a call that has ended, or the first message of a stream, which has no reply.
type auditedCall struct {
	ctx        context.Context
	master     *Master
	method     string
	req, reply any
}

// namesUsersPath reports whether a client's call may be about something other than a volume.
func (c auditedCall) namesUsersPath(err error) bool {
	if peer := entryOf(c.ctx).Peer; peer == nil || peer.Role != auth.RoleClient {
		return false
	}
	switch c.req.(type) {
	case *pb.PurgeTrashRequest, *pb.SetPolicyRequest:
		return true
	}
	_, aboutFiles := c.req.(clientRequest)
	return aboutFiles && err != nil
}

// auditRule puts a call into the audit log, and words its event.
type auditRule func(auditedCall) action

// notAudited leaves a call out of the audit log, unless it is refused.
var notAudited auditRule

func noEvent(auditedCall) action { return action{} }

func always(verb, past, object string) auditRule {
	return func(auditedCall) action { return action{verb, past, object} }
}

// onPath ends the object with the path of the request.
func onPath(verb, past, object string) auditRule {
	return func(c auditedCall) action { return action{verb, past, object + " " + c.path()} }
}

// naming ends the object with a field of the request.
func naming[Q, V any](verb, past, object string, field func(*Q) V) auditRule {
	return func(c auditedCall) action { return action{verb, past, fmt.Sprintf("%s %v", object, field(c.req.(*Q)))} }
}

// from gives describe the request with its own type.
func from[Q any](describe func(auditedCall, *Q) action) auditRule {
	return func(c auditedCall) action { return describe(c, c.req.(*Q)) }
}

func (c auditedCall) path() string {
	return fmt.Sprintf("%.300s", clusterPath(c.ctx, c.req.(pathRequest)))
}

func describeFsck(_ auditedCall, req *pb.FsckRequest) action {
	switch {
	case req.Accept:
		return action{"start", "started", "fsck --accept"}
	case req.Resolve != 0:
		return action{"start", "started", fmt.Sprintf("fsck --resolve %016x --keep %d", req.Resolve, req.Keep)}
	case req.Repair:
		return action{"start", "started", "fsck --repair"}
	}
	return action{}
}

func describeQuota(c auditedCall, req *pb.SetQuotaRequest) action {
	account := diagnosis.QuotaSubject(&pb.Account{Scope: req.Scope, Id: req.Id})
	var limits []string
	limit := func(n *uint64, what, text string) {
		if n != nil && *n == 0 {
			limits = append(limits, "unlimited "+what)
		} else if n != nil {
			limits = append(limits, text)
		}
	}
	limit(req.MaxBytes, "bytes", humanize.IBytes(req.GetMaxBytes()))
	limit(req.MaxInodes, "inodes", fmt.Sprint(req.GetMaxInodes(), " inodes"))
	object := fmt.Sprintf("the quota of %s (%s)", c.path(), account)
	if len(limits) > 0 {
		object += " to " + strings.Join(limits, " and ")
	}
	return action{"change", "changed", object}
}

func describeSnapshotAccess(c auditedCall, req *pb.SetSnapshotAccessRequest) action {
	object := "the snapshots of " + c.path() + " to users"
	if req.Closed {
		return action{"close", "closed", object}
	}
	return action{"open", "opened", object}
}

func describeUnlock(c auditedCall, req *pb.UnlockVolumeRequest) action {
	var path string
	c.master.store.Read(func(st *state.State) { path = quota.PathOf(st, req.Volume, nil) })
	return action{"unlock", "unlocked", fmt.Sprintf("the volume %.300s", cmp.Or(path, "that it had locked"))}
}

func describeDrain(c auditedCall, req *pb.DecommissionDiskRequest) action {
	if noteOf(c.ctx).noChange {
		return action{}
	}
	object := fmt.Sprintf("the decommissioning of the disk %.300s of %s", req.Path, c.master.chunkserverNames(req.Node))
	if req.On {
		return action{"start", "started", object}
	}
	return action{"end", "ended", object}
}

func describeNewSnapshot(c auditedCall, req *pb.CreateSnapshotRequest) action {
	if created, _ := c.reply.(*pb.CreateSnapshotReply); created != nil && created.Snapshot == nil {
		return action{} // the request will be repeated
	}
	return action{"take", "took", fmt.Sprintf("the snapshot %.300q of %s", req.Name, c.path())}
}

func describeDeletedSnapshot(c auditedCall, req *pb.DeleteSnapshotRequest) action {
	if name := noteOf(c.ctx).snapshot; name != "" {
		return action{"delete", "deleted", fmt.Sprintf("the snapshot %.300q of %s", name, c.path())}
	}
	return action{"delete", "deleted", fmt.Sprintf("snapshot %d of %s", req.Id, c.path())}
}

func describeMirror(c auditedCall, req *pb.SetMirrorRequest) action {
	role := strings.ToLower(req.Mirror.GetRole().String())
	return action{"set", "set", fmt.Sprintf("the role of %s in the mirror with %.300q to %s", c.path(), req.Mirror.GetPeer(), role)}
}

func describeEndedSession(_ auditedCall, req *pb.EndSessionRequest) action {
	return action{"end", "ended", fmt.Sprintf("session %v", proto.SessionID(req.Session))}
}

func describeWriteOff(c auditedCall, req *pb.WriteOffRequest) action {
	return action{"write off", "wrote off", c.master.chunkserverNames(req.Nodes...)}
}

func describePurge(c auditedCall, req *pb.PurgeQuarantineRequest) action {
	return action{"purge", "purged", "the quarantine of " + c.master.chunkserverNames(req.Node)}
}

func describePolicy(c auditedCall, req *pb.SetPolicyRequest) action {
	object := "the policy of " + c.path()
	if req.Recursive {
		object += " and everything below it"
	}
	if set, _ := c.reply.(*pb.SetPolicyReply); set != nil {
		object += " to " + proto.PolicyOf(set.Policy).String()
	}
	return action{"set", "set", object}
}

func describeToken(c auditedCall, req *pb.CreateTokenRequest) action {
	object := "a join token"
	if info, _ := c.reply.(*pb.TokenInfo); info != nil {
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

func describeOperation(c auditedCall, req *pb.OperateRequest) action {
	a, node := action{"end", "ended", "rebalancing"}, c.master.chunkserverNames(req.Node)
	if req.On {
		a.verb, a.past = "start", "started"
	}
	switch {
	case noteOf(c.ctx).noChange:
		return action{}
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
