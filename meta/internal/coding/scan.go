package coding

import (
	"github.com/distrifs/distrifs/meta/internal/chain"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
)

// maxAbandoned bounds the unfinished encodings that one scan ends.
const maxAbandoned = 1 << 10

// Scan examines some chunks. Only one may run at a time. If it is to be finished, no job may start
// meanwhile.
type Scan struct {
	m          *Manager
	topology   *registry.Topology
	mayCopy    bool
	mayConvert bool
	anyLeaving bool
	placeable  map[proto.Policy]bool
	abandoned  []proto.ChunkID
}

// BeginScan starts a scan. mayCopy is false in safe mode.
func (m *Manager) BeginScan(topology *registry.Topology, mayCopy bool) *Scan {
	return &Scan{
		m: m, topology: topology, mayCopy: mayCopy, anyLeaving: m.cfg.Nodes.Leaving(), placeable: map[proto.Policy]bool{},
		mayConvert: mayCopy && m.cfg.Sessions.GraceOver() && !m.cfg.Store.Full() && !m.cfg.Store.MemoryFull(),
	}
}

// MayConvert reports whether conversions may start.
func (sc *Scan) MayConvert() bool { return sc.mayConvert }

// Need is the next job on a chunk.
type Need struct {
	Task   Task
	Margin int // of a coded chunk: how many more shards it can lose, beside those on failed disks
	// Beside lists the holders of the other shards if one is to be rebuilt, even if it has no target.
	Beside []proto.NodeID
}

// Examine returns what can be done now for a committed chunk on which no job is running. It runs
// inside Store.Read.
func (sc *Scan) Examine(st *state.State, c state.Chunk) Need {
	if c.Coded() {
		return sc.examineCoded(c)
	}
	if c.Coding != nil {
		if sc.mayConvert && len(sc.abandoned) < maxAbandoned {
			sc.abandoned = append(sc.abandoned, c.ID)
		}
		return Need{}
	}
	m := sc.m
	if st.WantsShards(c) && m.isIdle(st, c) && sc.mayConvert && sc.due(&m.changes, c) && sc.canPlace(c.Policy) && m.cfg.Chains.Intact(&c) {
		return Need{Task: Encode}
	}
	return Need{}
}

func (sc *Scan) examineCoded(c state.Chunk) Need {
	m, need := sc.m, Need{Margin: int(c.Coding.Parity)}
	intact := m.cfg.Nodes.IntactShards(c) == len(c.Coding.Shards)
	if intact && c.HasPolicyShards() && sc.wellPlaced(c) {
		return need
	}
	h := m.cfg.Chains.Shards(c)
	need.Margin = h.Margin()
	for i := range h.Members {
		task := m.repairOf(h, i)
		if task == Rebuild && need.Beside == nil && need.Margin >= 0 {
			need.Beside = h.Others(i)
		}
		switch {
		case task == None || !sc.due(&m.repairs, c):
		case task == Verify:
			need.Task = max(need.Task, Verify)
		case sc.mayCopy && m.hasTarget(sc.topology, h, i):
			need.Task = Rebuild
		}
	}
	switch {
	case need.Task != None || need.Margin < 0 || !sc.mayCopy || !sc.due(&m.changes, c):
	case !c.HasPolicyShards() && sc.mayConvert && sc.canPlace(c.Policy):
		need.Task = Decode
	case m.shardToMove(sc.topology, h) >= 0:
		need.Task = Move
	}
	need.Margin -= h.Count(func(i int) bool { return h.Readable(i) && onFailedDisk(h, i) })
	return need
}

func (sc *Scan) due(b *chain.Backoffs, c state.Chunk) bool { return b.Due(c.ID, sc.m.cfg.Now()) }

// Finish frees the shards of encodings that an earlier term or a failed log left unfinished.
func (sc *Scan) Finish() {
	for _, id := range sc.abandoned {
		sc.m.dropShards(id)
	}
}

// ForgetUnexamined forgets the idle times of the chunks that no scan has examined since its last call.
func (m *Manager) ForgetUnexamined() { m.idle.sweep() }
