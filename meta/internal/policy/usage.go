package policy

import (
	"context"
	"math"
	"time"

	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/meta/internal/repair"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Limits of measuring a tree, which any user may ask for.
const (
	maxWalks = 2               // at a time
	walkTime = 5 * time.Second // including the wait for a turn
	maxLinks = 1 << 18         // hard-linked files remembered; further ones count for each name
)

// Get answers a GetPolicy request on behalf of a user.
func (s *Service) Get(ctx context.Context, by state.Cred, target Target, req *pb.GetPolicyRequest) *pb.GetPolicyReply {
	reply := &pb.GetPolicyReply{}
	var policy proto.Policy
	s.cfg.Store.Read(func(st *state.State) {
		var own bool
		policy, own = st.PolicyOf(target.Attr.Inode)
		reply.Policy, reply.IsDefault = policy.Wire(), !own
		if job, ok := st.CoveringJob(target.dir()); ok {
			if reply.Job = describe(st, job); job.Root != target.Attr.Inode {
				reply.Job.Path = nil // it may be outside the caller's export
			}
		}
	})
	capacity, topology := s.cfg.Nodes.Capacity(policy), s.cfg.Nodes.Topology()
	reply.TotalBytes, reply.FreeBytes, reply.Unplaceable = capacity.TotalBytes, capacity.AvailableBytes, topology.Lacks(policy, 0)
	reply.Tiers, reply.AcceptsTiers = s.cfg.Nodes.Tiers(topology, policy), true // 0.5.0 reads it
	if req.SkipUsage {
		return reply
	}
	reply.Usage = &pb.PolicyUsage{
		Total: &pb.PolicyAmount{}, Meeting: &pb.PolicyAmount{}, Converting: &pb.PolicyAmount{}, Misplaced: &pb.PolicyAmount{},
		Degraded: &pb.PolicyAmount{}, Lost: &pb.PolicyAmount{}, OtherPolicy: &pb.PolicyAmount{}, Coded: &pb.PolicyAmount{},
		Cold: &pb.PolicyAmount{},
	}
	m := &meter{Service: s, usage: reply.Usage, policy: policy, topology: topology, linked: map[proto.InodeID]bool{}}
	m.measure(ctx, by, target)
	return reply
}

// meter adds up the data of a tree.
type meter struct {
	*Service
	usage    *pb.PolicyUsage
	policy   proto.Policy
	topology *registry.Topology
	linked   map[proto.InodeID]bool
	files    []fileCursor // found and not yet counted in full
}

type fileCursor struct {
	ino  proto.InodeID
	next uint64 // chunk index
}

func (m *meter) measure(ctx context.Context, by state.Cred, target Target) {
	ctx, cancel := context.WithTimeout(ctx, walkTime)
	defer cancel()
	if m.usage.Partial = m.walks.Acquire(ctx, 1) != nil; m.usage.Partial {
		return
	}
	defer m.walks.Release(1)
	w := walk{cred: by}
	if target.isDir() {
		w.enter(target.Attr.Inode)
	} else {
		m.cfg.Store.Read(func(st *state.State) { m.addFile(st, target.Attr.Inode) })
	}
	for len(m.files) > 0 || !w.done() {
		if m.usage.Partial = ctx.Err() != nil; m.usage.Partial {
			break
		}
		var dirs []proto.InodeID
		m.cfg.Store.Read(func(st *state.State) {
			if len(m.files) > 0 {
				m.countFiles(st)
				return
			}
			w.step(st, func(ino proto.InodeID, isDir bool) int {
				if isDir {
					dirs = append(dirs, ino)
				} else {
					m.addFile(st, ino)
				}
				return 0
			})
		})
		for _, dir := range dirs {
			w.enter(dir)
		}
	}
	m.usage.Denied = w.denied
}

func (m *meter) addFile(st *state.State, ino proto.InodeID) {
	if m.linked[ino] {
		return
	}
	if attr, _ := st.Attr(ino); attr.Nlink > 1 && len(m.linked) < maxLinks {
		m.linked[ino] = true
	}
	m.usage.Files++
	m.files = append(m.files, fileCursor{ino: ino})
}

// countFiles counts one batch of chunks.
func (m *meter) countFiles(st *state.State) {
	chunkSize := st.Config().ChunkSize
	for left := batchCost; left > 0 && len(m.files) > 0; {
		f := &m.files[len(m.files)-1]
		attr, _ := st.Attr(f.ino)
		own, _ := st.PolicyOf(f.ino)
		blocks, mapped := blockset.Decode(st.BlockMap(f.ino))
		left -= min(len(blocks)/8, left-1)
		st.FileChunks(f.ino, f.next, math.MaxInt, func(c state.Chunk) bool {
			start := c.Index * chunkSize
			bytes := min(chunkSize, attr.Size-min(attr.Size, start))
			if mapped { // holes take no space
				bytes -= proto.BlockSize * blockset.Of(blockset.Within(start, start+bytes)).CountMinus(blocks)
			}
			if c.Committed {
				m.count(st, c, own, bytes)
			}
			f.next, left = c.Index+1, left-1
			return left > 0
		})
		if left > 0 {
			m.files = m.files[:len(m.files)-1]
		}
	}
}

func (m *meter) count(st *state.State, c state.Chunk, own proto.Policy, bytes uint64) {
	u := m.usage
	add := func(to *pb.PolicyAmount) { to.Chunks, to.Bytes = to.Chunks+1, to.Bytes+bytes }
	add(u.Total)
	if u.StoredBytes += bytes * uint64(len(c.Chain)); c.Coded() {
		add(u.Coded)
		u.StoredBytes += bytes * uint64(len(c.Coding.Shards)) / uint64(c.Coding.Data)
	}
	if c.Tier == state.Cold {
		add(u.Cold)
	}
	switch verdict := m.cfg.Repair.Judge(m.topology, st, c, m.cfg.Nodes.Good(c)); {
	case verdict == repair.Missing:
		add(u.Lost)
	case verdict == repair.Degraded:
		add(u.Degraded)
	case own != m.policy:
		add(u.OtherPolicy)
	case verdict.IsConversion():
		add(u.Converting)
	case verdict == repair.Misplaced:
		add(u.Misplaced)
	default:
		add(u.Meeting)
	}
}
