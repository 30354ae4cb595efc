package admin

import (
	"context"
	"log/slog"
	"runtime/metrics"
	"slices"
	"time"

	"github.com/distrifs/distrifs/meta/internal/chain"
	"github.com/distrifs/distrifs/meta/internal/chunklock"
	"github.com/distrifs/distrifs/meta/internal/coding"
	"github.com/distrifs/distrifs/meta/internal/command"
	"github.com/distrifs/distrifs/meta/internal/repair"
	"github.com/distrifs/distrifs/meta/internal/scrub"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Collector is the garbage collector of replicas.
type Collector interface {
	Pending() uint64
	DeleteSurplus(context.Context, registry.Stray) (deleted bool)
}

// Config holds the dependencies of a Service.
type Config struct {
	Store      *store.Store
	Nodes      *registry.Registry
	Commands   *command.Sender // nil: fsck does not check space
	Locks      *chunklock.Table
	Chains     *chain.Manager
	Coding     *coding.Manager
	Repair     *repair.Scheduler
	Scrub      *scrub.Service // nil: replicas are not compared
	Collector  Collector
	Log        *slog.Logger
	Now        func() time.Time
	InSafeMode func() bool
	RepairWake chan<- struct{} // requests a repair scan
	// KeepsOrphan reports whether an unlinked file may still be needed. It is called inside Store.Read.
	KeepsOrphan func(*state.State, proto.InodeID) bool
	// Recall asks for the leases on the inodes without waiting. It returns those that have none.
	Recall func([]proto.InodeID) (unleased []proto.InodeID)
}

// Service answers operators.
type Service struct {
	cfg     Config
	cluster state.Config
	started time.Time
}

// New returns a Service.
func New(cfg Config) *Service {
	return &Service{cfg: cfg, cluster: cfg.Store.Config(), started: cfg.Now()}
}

// Status describes the log, the namespace, the chunks and the chunkservers. The caller adds what it
// knows of sessions and peers. Discard the result if ctx has ended.
func (s *Service) Status(ctx context.Context) *pb.StatusReply {
	census, _ := s.cfg.Repair.Census(ctx)
	reply := s.Summary(census)
	s.findPaths(reply.Policies.InUse)
	return reply
}

// Summary is Status from counts that are at hand, and without paths.
func (s *Service) Summary(counts repair.Census) *pb.StatusReply {
	var stats state.Stats
	var named state.Named
	var rebalancing bool
	var policies []proto.Policy
	var fullest *pb.TableFill
	s.cfg.Store.Read(func(st *state.State) {
		stats, named, rebalancing, policies = st.Stats(), st.Named(), st.Rebalancing(), st.PoliciesInUse()
		fullest = FullestTable(st)
	})
	policy, log, nodes := policies[0], s.cfg.Store.Status(), s.cfg.Nodes.Status()
	disks := DiskSpace(nodes)
	encoded, decoded := s.cfg.Repair.Converted()
	reply := &pb.StatusReply{
		Cluster: s.cluster.Cluster.String(), Epoch: uint64(s.cluster.Epoch),
		Replicas: uint32(policy.Replicas), MinReplicas: uint32(policy.MinReplicas), ChunkSize: s.cluster.ChunkSize,
		LogIndex: log.LastIndex, CheckpointIndex: log.CheckpointIndex,
		UptimeSeconds: uint64(s.cfg.Now().Sub(s.started).Seconds()), MemoryBytes: liveHeap(),
		Files: named.Files, Directories: named.Directories, OtherInodes: named.Others,
		Nodes: nodes, TotalBytes: disks.TotalBytes, FreeBytes: disks.TotalBytes - disks.UsedBytes,
		SafeMode: s.cfg.InSafeMode(), Repair: s.cfg.Repair.Status(), Rebalancing: rebalancing,
		Policies: s.policyStatus(policies, counts), FullestTable: fullest,
		Chunks: &pb.ChunkStatus{
			Total: stats.Chunks, Committed: stats.Chunks - stats.Assigned, Assigned: stats.Assigned,
			ToDelete: s.cfg.Collector.Pending(), Misplaced: counts.Misplaced, MissingKept: counts.MissingKept,
			UnderReplicated: counts.UnderReplicated, Missing: counts.Missing, CorruptReplicas: s.countCorrupt(),
			Coding: &pb.CodingStatus{
				Coded: counts.Coded.Chunks, Degraded: counts.Coded.Degraded, Lost: counts.Coded.Lost, Encoded: encoded, Decoded: decoded,
			},
		},
	}
	if s.cfg.Scrub != nil {
		reply.Chunks.Comparison = s.cfg.Scrub.Status()
	}
	if log.Full != nil {
		reply.LogFault = log.Full.Error()
	}
	reply.Usable = reply.Policies.InUse[0].Usable
	for _, n := range reply.Nodes {
		var known bool
		if n.ToMove, known = s.cfg.Repair.ToMove(proto.NodeID(n.Node)); n.Decommissioned && !known {
			n.ToMove = max(n.ToMove, n.Chunks, 1) // it must not look empty
		}
	}
	return reply
}

// FullestTable describes the table that is closest to its limit.
func FullestTable(st *state.State) *pb.TableFill {
	fill, snapshots := state.Fullest(st)
	return &pb.TableFill{Table: fill.Table, Share: fill.Share(), LoweredBySnapshots: snapshots}
}

// DiskSpace adds up the working disks of live chunkservers. Like df, it counts a filesystem once,
// however many data directories share it.
func DiskSpace(nodes []*pb.NodeStatus) *pb.DiskSpace {
	sum, seen := &pb.DiskSpace{}, map[string]bool{}
	for _, n := range nodes {
		for _, d := range n.Disks {
			if !n.Alive || d.Fault != "" && d.Fault != proto.DiskFull {
				continue
			}
			if sum.UnlinkingBytes += d.UnlinkingBytes; !seen[d.Filesystem] {
				sum.TotalBytes, sum.UsedBytes = sum.TotalBytes+d.TotalBytes, sum.UsedBytes+d.TotalBytes-min(d.TotalBytes, d.FreeBytes)
				seen[d.Filesystem] = d.Filesystem != ""
			}
		}
	}
	return sum
}

func liveHeap() uint64 {
	sample := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}

// AnyMissing reports whether the cluster may have missing chunks.
func (s *Service) AnyMissing(ctx context.Context) bool {
	census, current := s.cfg.Repair.Census(ctx)
	return census.Missing > 0 || !current || ctx.Err() != nil
}

// countCorrupt counts the corrupt replicas that await replacement. One on a failed disk cannot be
// deleted, so it stops counting when it has left the chain. An uncommitted chunk is not repaired: it
// holds no file's data yet, and a power loss often leaves its replicas without a footer.
func (s *Service) countCorrupt() (count uint64) {
	s.cfg.Store.Read(func(st *state.State) {
		var c state.Chunk
		for _, stray := range s.cfg.Nodes.Corrupt() {
			if st.ChunkInto(stray.Chunk, &c) && (c.Committed || c.IsShard()) && (!stray.Replica.Failing || slices.Contains(c.Chain, stray.Node)) {
				count++
			}
		}
	})
	return count
}
