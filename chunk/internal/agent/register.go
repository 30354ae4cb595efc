package agent

import (
	"context"
	"errors"
	"time"

	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/internal/boottime"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// terms are the intervals and the bucket count in the master's reply to a registration.
type terms struct {
	heartbeat time.Duration
	deadAfter time.Duration
	report    time.Duration
	buckets   uint32
	drainRate uint64
}

func (a *agent) register(ctx context.Context, conn *leader.Conn) (terms, error) {
	nodes := pb.NewDataNodesClient(conn)
	a.identity.UseSavedIncarnation()
	request := &pb.RegisterDataNodeRequest{
		Incarnation:  a.identity.Incarnation(),
		Address:      a.Address,
		Version:      a.Version,
		Host:         a.Site.Host,
		Rack:         a.Site.Rack,
		Labels:       a.Site.Labels,
		Chunks:       uint64(a.replicas.Count()),
		Disks:        a.store.Disks(),
		Instance:     a.identity.Instance().String(),
		Levels:       proto.SupportedLevels().Wire(),
		Position:     a.identity.LogPosition(),
		NewestChunks: a.replicas.NewestChunks(),
		Starts:       a.identity.UnregisteredStarts(),
		Restored:     a.store.RestoreMark(),
		Revocations:  a.Backups.Revocations(),
		LostPower:    a.lostPower(),
		Unverified:   a.store.Unverified(),
	}
	if m := a.identity.Membership(); m != nil {
		request.Cluster, request.Node, request.Epoch = m.Cluster.String(), uint32(m.Node), uint64(m.Epoch)
	}
	reply, sent, err := a.ask(ctx, nodes, request)
	if err != nil {
		return terms{}, a.refused(proto.FromStatus(err))
	}
	if r := reply.Reconciliation; r != nil {
		return terms{}, a.reconcile(ctx, nodes, request, r)
	}
	if err := proto.CheckClusterLevel("register with", a.Master, reply.FeatureLevel); err != nil {
		return terms{}, err
	}
	if reply.Newest != 0 {
		a.identity.LearnLevel(proto.FeatureLevel(reply.FeatureLevel)) // the copy may predate the level
		return terms{}, a.handleRollback(reply.Newest)
	}
	cluster, err := proto.ParseClusterID(reply.Cluster)
	if err != nil {
		return terms{}, err
	}
	if reply.HeartbeatMs == 0 || reply.DeadAfterMs == 0 || reply.ReportMs == 0 || reply.Buckets == 0 || reply.Buckets > maxBuckets {
		return terms{}, proto.E(proto.Malformed, "register with", a.Master, "the master's reply lacks intervals or a bucket count")
	}
	if a.identity.Membership() == nil { // Join stores the level, which selects the layout
		a.identity.LearnLevel(proto.FeatureLevel(reply.FeatureLevel))
	}
	if err := a.identity.Join(cluster, proto.NodeID(reply.Node), reply.ChunkSize, proto.Epoch(reply.Epoch)); err != nil {
		return terms{}, err
	}
	if a.identity.LearnLevel(proto.FeatureLevel(reply.FeatureLevel)) {
		a.identity.StoreLevel()
	}
	a.store.SetRestoreMark(reply.Restored)
	a.store.HoldBack(reply.HoldBack, true) // before the lease and the first report
	a.identity.Clock().Advance(reply.Stamp, false)
	a.joined = true
	conn.Describe(a.describe())
	a.setFence(proto.Fence(reply.Fence.GetClients()), proto.Fence(reply.Fence.GetForwarded()))
	a.applySecurity(reply.Security, pb.SecurityPhase_PHASE_OPEN) // before the lease lets requests in
	a.Lease.Renew(sent, time.Duration(reply.DeadAfterMs)*time.Millisecond)
	a.Log.Info("registered with the master", "master", conn.Target(), "cluster", reply.Cluster, "node", reply.Node, "epoch", reply.Epoch)
	milliseconds := func(ms uint32) time.Duration { return time.Duration(ms) * time.Millisecond }
	return terms{milliseconds(reply.HeartbeatMs), milliseconds(reply.DeadAfterMs), milliseconds(reply.ReportMs), reply.Buckets, reply.DrainRate}, nil
}

// ask sends a registration, once for each page of the replicas to hold back. It returns the last reply,
// and when its request was sent.
func (a *agent) ask(ctx context.Context, nodes pb.DataNodesClient, request *pb.RegisterDataNodeRequest) (*pb.RegisterDataNodeReply, time.Time, error) {
	for {
		call, cancel := context.WithTimeout(ctx, callTimeout)
		sent := boottime.Now()
		reply, err := nodes.RegisterDataNode(call, request)
		if cancel(); reply.GetMore() == nil {
			return reply, sent, err
		}
		a.store.HoldBack(reply.HoldBack, false)
		request.Unverified = reply.More
	}
}

// handleRollback handles the master's reply that it knows a later start of this chunkserver, and
// returns why the registration failed. If this process was registered before, another one with a
// copy of its directories has succeeded it, and it must not take the identity back (L15).
func (a *agent) handleRollback(newest uint64) error {
	if a.joined {
		return proto.E(proto.OldEpoch, "register", a.Address, "a newer instance of this chunkserver is registered: a copy of its data directories is in use elsewhere; stop one of the two")
	}
	if err := a.store.HandleRollback(newest); err != nil {
		return err
	}
	return proto.E(proto.Unavailable, "register", a.Address, "the data directories are an older copy: all replicas are marked for verification; registering again")
}

// refused handles a refused registration. A clone misses the original's writes from here on, and
// restarts would carry its incarnation past the original's, so it marks its replicas as unclean
// now. Disks that are only apart from the rest of their chunkserver (Exists) are left as they were.
func (a *agent) refused(why error) error {
	if errors.Is(why, proto.Exists) && !a.joined {
		a.sequence.Store(uint64(time.Now().UnixNano())) // as for any reused incarnation
		return errors.Join(why, a.identity.UndoStart())
	}
	if !errors.Is(why, proto.InUse) || a.joined || a.cloned {
		return why
	}
	err := a.replicas.MarkAllUnclean(nil, replica.Copied)
	a.cloned = err == nil
	return errors.Join(why, err)
}

// reconcile takes one step that a restored master asks for. The error is never nil, because the
// chunkserver must register again.
func (a *agent) reconcile(ctx context.Context, nodes pb.DataNodesClient, request *pb.RegisterDataNodeRequest, cmd *pb.Reconciliation) error {
	outcome, err := a.reconciler.Step(ctx, cmd, func(page *pb.Inventory) (*pb.Reconciliation, error) {
		call, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		request.Inventory = page
		reply, err := nodes.RegisterDataNode(call, request)
		if err != nil {
			return nil, proto.FromStatus(err)
		}
		return reply.Reconciliation, nil
	})
	if err != nil {
		return err
	}
	return proto.E(proto.Unavailable, "register with", a.Master, "the master was restored from a backup: "+outcome)
}

// applySecurity applies the security state in a message from the master, and reports whether there
// was any.
func (a *agent) applySecurity(security *pb.NodeSecurity, phase pb.SecurityPhase) bool {
	cluster := a.identity.Membership().Cluster
	switch {
	case security != nil:
		a.Guard.Update(cluster, security)
		a.Backups.SetRevocations(security.Revocations)
	case phase != pb.SecurityPhase_PHASE_OPEN:
		a.Source.Announce(cluster, &pb.SecurityState{Phase: phase})
	default:
		return false
	}
	return true
}
