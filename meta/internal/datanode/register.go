package datanode

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/internal/dial"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const opRegister = "register chunkserver"

// process is one start of a chunkserver that asks to register.
type process struct {
	instance    uuid.UUID // identifies its data directories
	incarnation uint64
	address     string
}

func (p process) refusal(kind proto.Kind, format string, args ...any) error {
	return proto.E(kind, opRegister, p.address, fmt.Sprintf(format, args...))
}

// Register admits a chunkserver. A new instance gets its id from the log and keeps it, however
// often it asks.
func (s *Service) Register(ctx context.Context, req *pb.RegisterDataNodeRequest) (*pb.RegisterDataNodeReply, error) {
	reply, err := s.register(ctx, req)
	if err != nil && s.rejections.add(req.Address, err, s.cfg.Now()) {
		event.ChunkserverRefused(s.cfg.Log, req.Address, err)
	}
	return reply, err
}

func (s *Service) register(ctx context.Context, req *pb.RegisterDataNodeRequest) (*pb.RegisterDataNodeReply, error) {
	if req.Unformatted {
		return &pb.RegisterDataNodeReply{}, s.checkUnformatted(req)
	}
	instance, err := uuid.Parse(req.Instance)
	p := process{instance, req.Incarnation, req.Address}
	if err != nil || proto.Incarnation(p.incarnation).Start() == 0 || p.address == "" || len(p.address) > state.MaxAddress {
		return nil, p.refusal(proto.Malformed, "a valid instance, incarnation and address are required")
	}
	if err := siteOf(req).Validate(); err != nil {
		return nil, p.refusal(proto.Invalid, "%v", err)
	}
	if err := s.cfg.Freshness.CheckChunkserver(ctx, req); err != nil {
		return nil, err
	}
	if err := s.checkCluster(p, req); err != nil {
		return nil, err
	}
	if err := s.cfg.Levels.Check("chunkserver", req.Levels); err != nil {
		return nil, p.refusal(proto.NotSupported, "%s", proto.ToFailure(err).Detail)
	}
	if level := s.cfg.Store.FeatureLevel(); level >= state.ChangesLevel && proto.LevelRangeOf(req.Levels).Max < state.ChangesLevel {
		return nil, p.refusal(proto.NotSupported, "this cluster is at feature level %d, whose replicas it cannot keep: upgrade it", level)
	}
	known, _ := s.findNode(func(n state.NodeInfo) bool { return n.Instance == instance })
	if step, err := s.cfg.Reconciler.Reconcile(req, descendsFrom(req, proto.Incarnation(known.Incarnation))); err != nil {
		return nil, err
	} else if step != nil {
		return &pb.RegisterDataNodeReply{Reconciliation: step}, nil
	}
	if known, ok := s.nodeByID(req.Node); req.Node != 0 && (!ok || known.Instance != instance) {
		return nil, p.refusal(proto.WrongCluster, "it is not chunkserver %d of this cluster, as it claims", req.Node)
	}
	if !s.registering.tryLock(instance) {
		return nil, p.refusal(proto.Unavailable, "another registration of this chunkserver is in progress")
	}
	defer s.registering.unlock(instance)
	if err := s.checkAddress(ctx, p); err != nil {
		return nil, err
	}
	known, _ = s.findNode(func(n state.NodeInfo) bool { return n.Instance == instance })
	logged := known.Address == p.address && known.Incarnation == p.incarnation
	if known.ID != 0 && !logged {
		if err := s.checkIdentity(ctx, p, req, known); err != nil {
			return nil, err
		}
	}
	if newest := proto.Incarnation(known.Incarnation); !descendsFrom(req, newest) {
		why := p.refusal(proto.OldEpoch, "a later start of this chunkserver was registered: restart it if this persists")
		if s.rejections.add(p.address, why, s.cfg.Now()) {
			s.cfg.Log.ErrorContext(event.Says("{address} has missed a start or writes"),
				"a chunkserver returned with an older copy of its data directories: all its replicas will be resynced",
				"address", p.address, "incarnation", p.incarnation, "newest", newest)
		}
		s.rollbacks.Store(known.ID, rollback{req.Position.GetIndex(), newest})
		return &pb.RegisterDataNodeReply{Newest: uint64(newest), FeatureLevel: uint32(s.cfg.Store.FeatureLevel())}, nil
	}
	node := known.ID
	holdBack, more := s.listUnverified(node, req.Unverified)
	if more != nil {
		return &pb.RegisterDataNodeReply{HoldBack: holdBack, More: more}, nil
	}
	if !logged { // only a logged start lets the next one be told from an older copy
		result, err := s.cfg.Store.Propose(&state.RegisterNode{Instance: instance, Address: p.address, Incarnation: p.incarnation})
		if err != nil {
			return nil, &proto.Error{Kind: proto.KindOf(err), Op: opRegister, Subject: p.address, Err: err}
		}
		node = result.Node
	}
	reply, err := s.admit(node, req)
	if err == nil {
		reply.HoldBack = holdBack
		s.endMaintenance(known, req)
	}
	return reply, err
}

// endMaintenance ends that of a chunkserver that is back from a restart, so that it gets the
// replicas that it has missed. The incarnation alone shows no restart: it also advances in a run.
func (s *Service) endMaintenance(before state.NodeInfo, req *pb.RegisterDataNodeRequest) {
	if before.Maintenance.Sec <= s.cfg.Now().Unix() || len(req.Starts) == 0 || slices.Max(req.Starts) <= before.Incarnation {
		return
	}
	// After a failure it ends when its time is over.
	if _, err := s.cfg.Store.Propose(&state.Operate{Node: before.ID, Move: state.Maintenance}); err == nil {
		s.cfg.Log.Info("maintenance has ended, because the chunkserver has restarted", "node", before.ID)
		syncx.Notify(s.cfg.RepairWake)
	}
}

func (s *Service) admit(node proto.NodeID, req *pb.RegisterDataNodeRequest) (*pb.RegisterDataNodeReply, error) {
	who := registry.Identity{Node: node, Instance: req.Instance, Incarnation: req.Incarnation, Address: req.Address, Version: req.Version}
	who.LostPower = req.LostPower
	who.CopiedAt = s.rollbackOf(node).copiedAt
	site := siteOf(req)
	who.Site = &site
	if err := s.logSite(node, site); err != nil {
		return nil, &proto.Error{Kind: proto.KindOf(err), Op: opRegister, Subject: req.Address, Err: err}
	}
	if err := s.cfg.Nodes.Register(who, req.Disks, req.Chunks); err != nil {
		return nil, err
	}
	s.rejections.remove(req.Address)
	s.cfg.Levels.SetNode(node, req.Levels)
	event.ChunkserverRegistered(s.cfg.Log, node, req.Address, req.Incarnation, req.Chunks)
	return &pb.RegisterDataNodeReply{
		Cluster: s.cluster.Cluster.String(), Node: uint32(node), ChunkSize: s.cluster.ChunkSize, Buckets: registry.Buckets,
		Epoch: s.cfg.Freshness.EpochToStore(req), FeatureLevel: uint32(s.cfg.Store.FeatureLevel()),
		HeartbeatMs: uint32(s.cfg.Heartbeat.Milliseconds()), ReportMs: uint32(s.cfg.Report.Milliseconds()),
		DeadAfterMs: uint32(s.cfg.DeadAfter.Milliseconds()), Restored: s.cfg.Reconciler.Mark(), Fence: s.cfg.Fence(),
		DrainRate: s.cfg.DrainRate, Stamp: uint64(s.cfg.Store.Stamp()),
	}, nil
}

// findNode returns the first logged chunkserver that matches.
func (s *Service) findNode(match func(state.NodeInfo) bool) (info state.NodeInfo, ok bool) {
	s.cfg.Store.Read(func(st *state.State) {
		nodes := st.Nodes()
		if i := slices.IndexFunc(nodes, match); i >= 0 {
			info, ok = nodes[i], true
		}
	})
	return info, ok
}

func (s *Service) nodeByID(id uint32) (state.NodeInfo, bool) {
	return s.findNode(func(n state.NodeInfo) bool { return n.ID == proto.NodeID(id) })
}

// otherAt finds a connected chunkserver of another instance at an address.
func (s *Service) otherAt(address string, instance uuid.UUID) (state.NodeInfo, bool) {
	return s.findNode(func(n state.NodeInfo) bool {
		return n.Address == address && n.Instance != instance && s.cfg.Nodes.Connected(n.ID)
	})
}

// responds reports whether a chunkserver answers an empty command.
func (s *Service) responds(ctx context.Context, node proto.NodeID) bool {
	return s.cfg.Commands.DeleteFreed(ctx, node, &pb.DeleteFreed{}) == nil
}

// checkCluster refuses foreign chunkservers, whose replicas this master would take for garbage.
func (s *Service) checkCluster(p process, req *pb.RegisterDataNodeRequest) error {
	cluster, err := proto.ParseClusterID(req.Cluster)
	switch {
	case err != nil:
		return err
	case cluster == (proto.ClusterID{}) && req.Chunks > 0:
		return p.refusal(proto.WrongCluster, "it holds chunks but has no cluster id, so they cannot be adopted")
	case cluster != (proto.ClusterID{}) && cluster != s.cluster.Cluster:
		return cmp.Or(s.checkMounted(req), p.refusal(proto.WrongCluster, "it belongs to cluster %v and this master to %v: "+
			"point it to its own master, or start the master with that cluster's directory", cluster, s.cluster.Cluster))
	case cluster == (proto.ClusterID{}) && req.Node != 0:
		return p.refusal(proto.WrongCluster, "it is not chunkserver %d of this cluster, as it claims", req.Node)
	}
	return nil
}

// checkAddress refuses an advertised address that cannot lead others to the process.
func (s *Service) checkAddress(ctx context.Context, p process) error {
	if from := wire.OriginOf(ctx); from.Remote() && (dial.IsLoopback(p.address) || wire.IsUnspecified(p.address)) {
		return p.refusal(proto.Invalid, "it runs on %v and no other host can reach this address: "+
			"start it with --listen %s, or with --advertise", from.Host, printable.Word(net.JoinHostPort(from.Host.String(), "PORT")))
	}
	if other, ok := s.otherAt(p.address, p.instance); ok && s.responds(ctx, other.ID) {
		return p.refusal(proto.Invalid, "chunkserver %d is running with the same address: give each its own --advertise", other.ID)
	}
	return nil
}

// rollback describes the last registration of a chunkserver from an old copy of its directories.
type rollback struct {
	copiedAt uint64            // the last log index that the copy knew
	replaced proto.Incarnation // the last logged one of the original
}

func (s *Service) rollbackOf(node proto.NodeID) rollback {
	last, _ := s.rollbacks.Load(node)
	r, _ := last.(rollback)
	return r
}

// isOriginal reports whether a request comes from the directories that the copy has replaced. A copy
// of the copy would start from a later incarnation.
func (r rollback) isOriginal(req *pb.RegisterDataNodeRequest) bool {
	first := req.Incarnation
	if len(req.Starts) > 0 {
		first = req.Starts[0]
	}
	return r.replaced != 0 && proto.Incarnation(first).Start() == r.replaced.Start()+1 && req.Position.GetIndex() > r.copiedAt
}

const maxClones = 1024 // remembered at once

// checkIdentity judges a new process with a known chunkserver's directories. It is a clone (InUse)
// if the registered process answers a command sent now: directories are locked, so the two cannot
// share them. A clone is never admitted, not even while the original restarts. Without an answer, a
// process at the same address is a restart, and one at another address must wait (Unavailable)
// until its predecessor is gone.
func (s *Service) checkIdentity(ctx context.Context, p process, req *pb.RegisterDataNodeRequest, known state.NodeInfo) error {
	switch {
	case s.clones.Contains(p) || s.responds(ctx, known.ID):
		s.clones.Add(p, struct{}{})
		if err := s.checkSplit(p, req.Disks, known); err != nil {
			return err
		}
		if s.rollbackOf(known.ID).isOriginal(req) {
			return p.refusal(proto.InUse, "it has newer data than chunkserver %d on %s, which was started from an older copy of its directories: "+
				"stop both and start only this one", known.ID, known.Address)
		}
		return p.refusal(proto.InUse, "chunkserver %d on %s has the same identity, so one of the two was copied from the other: "+
			"keep the directories of both and, if this one has the newer data, stop both and start only this one", known.ID, known.Address)
	case known.Address != p.address && !s.hasLeft(ctx, known):
		return p.refusal(proto.Unavailable, "chunkserver %d may still be running on %s: "+
			"the new address is accepted once that one has been silent for %v", known.ID, known.Address, s.cfg.DeadAfter)
	}
	return ctx.Err() // a canceled check has shown nothing
}

// hasLeft reports whether a chunkserver no longer runs at its logged address.
func (s *Service) hasLeft(ctx context.Context, known state.NodeInfo) bool {
	if s.cfg.Nodes.Connected(known.ID) {
		return false
	}
	_, taken := s.otherAt(known.Address, known.Instance)
	return taken || s.cfg.Nodes.PresumedDead(known.ID) || s.refuses(ctx, known.Address)
}

// descendsFrom reports whether a chunkserver's directories have seen the logged incarnation. A
// higher start number is not enough: its unregistered starts must follow that one, or include it.
func descendsFrom(req *pb.RegisterDataNodeRequest, logged proto.Incarnation) bool {
	return proto.Incarnation(req.Incarnation).Continues(logged) && (len(req.Starts) == 0 ||
		proto.Incarnation(req.Starts[0]).Continues(logged) || slices.Contains(req.Starts, uint64(logged)))
}

// logIncarnation logs, in the background, an incarnation that a chunkserver has advanced to while
// running, so that an older snapshot of its disks is recognized. logged belongs to the heartbeat
// stream. After a failure the next heartbeat tries again.
func (s *Service) logIncarnation(beat *pb.HeartbeatRequest, logged *atomic.Uint64) {
	if beat.SavedIncarnation <= max(beat.Incarnation, logged.Load()) || s.cfg.Store.Full() {
		return
	}
	known, ok := s.nodeByID(beat.Node)
	if !ok || !s.registering.tryLock(known.Instance) {
		return
	}
	s.cfg.Tasks.Go(func(context.Context) {
		defer s.registering.unlock(known.Instance)
		if !s.cfg.Nodes.Known(known.ID, beat.Incarnation) {
			return // another process has registered
		}
		step := &state.RegisterNode{Instance: known.Instance, Address: s.cfg.Nodes.LastAddress(known.ID), Incarnation: beat.SavedIncarnation}
		if _, err := s.cfg.Store.Propose(step); err == nil || proto.KindOf(err) == proto.OldEpoch {
			logged.Store(beat.SavedIncarnation)
		}
	})
}

// instanceLocks lets one party at a time change what the log says about an instance.
type instanceLocks struct{ held sync.Map }

func (l *instanceLocks) tryLock(instance uuid.UUID) bool {
	_, taken := l.held.LoadOrStore(instance, nil)
	return !taken
}

func (l *instanceLocks) unlock(instance uuid.UUID) { l.held.Delete(instance) }

const (
	maxRejections = 256
	rejectionTTL  = 30 * time.Second // a rejected chunkserver retries sooner than this
)

// rejections remembers recently refused registrations, so that operators see them in the status.
type rejections struct {
	mu        sync.Mutex
	byAddress map[string]rejection
}

type rejection struct {
	reason string
	at     time.Time
}

// add records a rejection and reports whether it is new, and so worth logging.
func (r *rejections) add(address string, err error, now time.Time) (isNew bool) {
	reason := err.Error()
	var e *proto.Error
	if errors.As(err, &e) && e.Detail != "" {
		reason = e.Detail
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.expireLocked(now)
	last, known := r.byAddress[address]
	if !known && len(r.byAddress) >= maxRejections {
		return false
	}
	if r.byAddress == nil {
		r.byAddress = map[string]rejection{}
	}
	r.byAddress[address] = rejection{reason, now}
	return !known || last.reason != reason
}

func (r *rejections) remove(address string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.byAddress, address)
}

func (r *rejections) expireLocked(now time.Time) {
	maps.DeleteFunc(r.byAddress, func(_ string, one rejection) bool { return now.Sub(one.at) > rejectionTTL })
}

// Rejected lists the recently refused chunkservers by address.
func (s *Service) Rejected() (list []*pb.RefusedNode) {
	r := &s.rejections
	r.mu.Lock()
	defer r.mu.Unlock()
	r.expireLocked(s.cfg.Now())
	for _, address := range slices.Sorted(maps.Keys(r.byAddress)) {
		list = append(list, &pb.RefusedNode{Address: address, Reason: r.byAddress[address].reason})
	}
	return list
}
