package admin

import (
	"context"
	"log/slog"
	"maps"
	"runtime/metrics"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/distrifs/distrifs/meta/internal/chain"
	"github.com/distrifs/distrifs/meta/internal/chunklock"
	"github.com/distrifs/distrifs/meta/internal/coding"
	"github.com/distrifs/distrifs/meta/internal/repair"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/meta/state"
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
	Locks      *chunklock.Table
	Chains     *chain.Manager
	Coding     *coding.Manager
	Repair     *repair.Scheduler
	Collector  Collector
	Log        *slog.Logger
	Now        func() time.Time
	InSafeMode func() bool
	RepairWake chan<- struct{}          // requests a repair scan
	IsOpen     func(proto.InodeID) bool // called inside Store.Read
	// Recall asks for the leases on the inodes without waiting. It returns those that have none.
	Recall func([]proto.InodeID) (unleased []proto.InodeID)
}

// Service answers operators.
type Service struct {
	cfg     Config
	cluster state.Config
	started time.Time

	mu      sync.Mutex // held while counting, so that one scan serves all callers
	counted time.Time
	counts  chunkCounts
}

// New returns a Service.
func New(cfg Config) *Service {
	return &Service{cfg: cfg, cluster: cfg.Store.Config(), started: cfg.Now()}
}

// Status describes the log, the namespace, the chunks and the chunkservers. The caller adds what it
// knows of sessions and peers. Because a canceled scan would leave wrong counts for later callers,
// term must be the context of the term, not of a request. Discard the result if it has ended.
func (s *Service) Status(term context.Context) *pb.StatusReply {
	var stats state.Stats
	var rebalancing bool
	var policy proto.Policy
	s.cfg.Store.Read(func(st *state.State) { stats, rebalancing, policy = st.Stats(), st.Rebalancing(), st.DefaultPolicy() })
	log, counts := s.cfg.Store.Status(), s.countChunks(term, stats.Chunks)
	total, free := s.cfg.Nodes.Space()
	encoded, decoded := s.cfg.Repair.Converted()
	reply := &pb.StatusReply{
		Cluster: s.cluster.Cluster.String(), Epoch: uint64(s.cluster.Epoch),
		Replicas: uint32(policy.Replicas), MinReplicas: uint32(policy.MinReplicas), ChunkSize: s.cluster.ChunkSize,
		LogIndex: log.LastIndex, CheckpointIndex: log.CheckpointIndex,
		UptimeSeconds: uint64(s.cfg.Now().Sub(s.started).Seconds()), MemoryBytes: liveHeap(),
		Files: stats.Named(), Directories: stats.Directories, OtherInodes: stats.Others,
		Nodes: s.cfg.Nodes.Status(), TotalBytes: total, FreeBytes: free,
		SafeMode: s.cfg.InSafeMode(), Repair: s.cfg.Repair.Status(), Rebalancing: rebalancing,
		Policies: &pb.PolicyStatus{
			DefaultPolicy: policy.Wire(), Converting: &pb.PolicyAmount{Chunks: counts.Converting, Bytes: counts.ConvertingBytes},
			Blocked: counts.blocked, Unplaceable: counts.unplaceable, Unlabeled: counts.unlabeled,
		},
		Chunks: &pb.ChunkStatus{
			Total: stats.Chunks, Assigned: stats.Assigned, ToDelete: s.cfg.Collector.Pending(), Misplaced: counts.Misplaced,
			UnderReplicated: counts.UnderReplicated, Missing: counts.Missing, CorruptReplicas: counts.corrupt,
			Coding: &pb.CodingStatus{
				Coded: counts.Coded.Chunks, Degraded: counts.Coded.Degraded, Lost: counts.Coded.Lost, Encoded: encoded, Decoded: decoded,
			},
		},
	}
	if log.Full != nil {
		reply.LogFault = log.Full.Error()
	}
	for _, n := range reply.Nodes {
		var known bool
		if n.ToMove, known = s.cfg.Repair.ToMove(proto.NodeID(n.Node)); n.Decommissioned && !known {
			n.ToMove = s.chunksOn(term, proto.NodeID(n.Node), false).Chunks
		}
	}
	return reply
}

func liveHeap() uint64 {
	sample := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}

// chunkCounts counts committed chunks by condition, and corrupt replicas.
type chunkCounts struct {
	repair.Census
	corrupt            uint64
	unlabeled, blocked uint64 // as in pb.PolicyStatus
	unplaceable        string
}

// Counting scans every chunk, so a large cluster reuses the result for a while.
const (
	cacheCountsFrom = 1 << 18 // chunks
	cacheCountsFor  = 5 * time.Second
)

func (s *Service) countChunks(ctx context.Context, total uint64) chunkCounts {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.cfg.Now()
	if total >= cacheCountsFrom && now.Sub(s.counted) < cacheCountsFor {
		return s.counts
	}
	var counts chunkCounts
	topology, lacks := s.cfg.Nodes.Topology(), map[proto.Policy]string{}
	s.cfg.Store.EachChunk(ctx, func(st *state.State, c state.Chunk) bool {
		verdict := s.cfg.Repair.Count(&counts.Census, topology, st, c, s.cfg.Nodes.Good(c))
		if verdict == repair.Meets || verdict == repair.Missing || !st.HasPolicies() {
			return true
		}
		if _, known := lacks[c.Policy]; !known {
			lacks[c.Policy] = topology.Lacks(c.Policy, 0)
		}
		if verdict.IsConversion() && lacks[c.Policy] != "" {
			counts.blocked++
		}
		if verdict == repair.Unlabeled {
			counts.unlabeled++
		}
		return true
	})
	counts.corrupt, counts.unplaceable = s.countCorrupt(), joinLacks(lacks)
	s.counts, s.counted = counts, now
	return counts
}

// joinLacks names the first few things that policies lack, in a stable order.
func joinLacks(lacks map[proto.Policy]string) string {
	const most = 3
	list := slices.Compact(slices.Sorted(maps.Values(lacks)))
	list = slices.DeleteFunc(list, func(text string) bool { return text == "" })
	return strings.Join(list[:min(len(list), most)], "; ")
}

// countCorrupt counts the corrupt replicas that await replacement. One on a failed disk cannot be
// deleted, so it stops counting when it has left the chain.
func (s *Service) countCorrupt() (count uint64) {
	s.cfg.Store.Read(func(st *state.State) {
		s.cfg.Nodes.Strays(1, func(stray registry.Stray) bool {
			if held := stray.Replica; stray.Alive && (held.Corrupt || held.Accused) {
				if c, live := st.Chunk(stray.Chunk); live && (!held.Failing || slices.Contains(c.Chain, stray.Node)) {
					count++
				}
			}
			return false
		})
	})
	return count
}
