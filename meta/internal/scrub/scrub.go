package scrub

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/distrifs/distrifs/meta/internal/chain"
	"github.com/distrifs/distrifs/meta/internal/chunklock"
	"github.com/distrifs/distrifs/meta/internal/command"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Config holds the dependencies and settings of a Service. Only Rate may be zero.
type Config struct {
	Store      *store.Store
	Nodes      *registry.Registry
	Commands   *command.Sender
	Locks      *chunklock.Table
	Chains     *chain.Manager
	Log        *slog.Logger
	Now        func() time.Time
	InSafeMode func() bool
	Rate       uint64 // bytes per second of one comparison; 0 is unlimited
}

// Service compares replicas, and keeps what it has found.
type Service struct {
	cfg Config

	passing  chan struct{} // held by the pass that is running; guards the next two
	progress state.SetComparison
	unlogged int // steps

	mu       sync.Mutex
	unsaved  map[proto.ChunkID]state.SetDivergence // not in the log; at most state.MaxDivergences
	clones   []proto.ChunkID                       // to be compared; at most maxClones
	overflow bool                                  // a clone has been left out
}

// New returns a Service that compares nothing in the background until Run is called.
func New(cfg Config) *Service {
	s := &Service{cfg: cfg, passing: make(chan struct{}, 1), unsaved: map[proto.ChunkID]state.SetDivergence{}}
	cfg.Store.Read(func(st *state.State) { s.progress = st.Comparison() })
	return s
}

// verified reports whether every divergence that an older release has left is known.
func verified(st *state.State) bool { return !st.Comparison().Due }

// Divergence returns what is known of a chunk whose replicas differ. Call it inside Store.Read, or
// with a copy of the state.
func (s *Service) Divergence(st *state.State, id proto.ChunkID) (d state.SetDivergence, found bool) {
	if d, found = st.Divergence(id); !found {
		s.mu.Lock()
		defer s.mu.Unlock()
		d, found = s.unsaved[id]
	}
	return d, found
}

// Diverged reports whether Divergence finds the chunk.
func (s *Service) Diverged(st *state.State, id proto.ChunkID) bool {
	_, found := s.Divergence(st, id)
	return found
}

// Agreement returns what chunkservers must know before they replace or delete a chunk's replica.
func (s *Service) Agreement(id proto.ChunkID) (a pb.Agreement) {
	s.cfg.Store.Read(func(st *state.State) {
		switch {
		case s.Diverged(st, id):
			a = pb.Agreement_AGREEMENT_DIVERGED
		case verified(st):
			a = pb.Agreement_AGREEMENT_VERIFIED
		}
	})
	return a
}

// Status counts the live chunks that have diverged, and describes the comparison.
func (s *Service) Status() *pb.ComparisonStatus {
	status := &pb.ComparisonStatus{}
	s.cfg.Store.Read(func(st *state.State) {
		status.Due, status.FinishedUnix = st.Comparison().Due, st.Comparison().Finished.Sec
		count := func(id proto.ChunkID) {
			if st.Fate(id) == state.Live {
				status.Diverged++
			}
		}
		for _, d := range st.Divergences() {
			count(d.Chunk)
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		for id := range s.unsaved {
			if _, logged := st.Divergence(id); !logged {
				count(id)
			}
		}
	})
	return status
}

// Precheck compares a chunk that is about to be copied, unless what that would find is known. It
// reports whether the chunk has diverged. locked says that the caller holds the chunk's lock.
func (s *Service) Precheck(ctx context.Context, c state.Chunk, locked bool) (diverged bool) {
	if s.Agreement(c.ID) == pb.Agreement_AGREEMENT_UNKNOWN && hasReplicas(c) {
		// After a failure, a resync still copies what it overwrites to the quarantine.
		if _, err := s.check(ctx, c, locked); err != nil {
			s.cfg.Log.Debug("cannot compare the replicas before a copy", "chunk", c.ID, "error", err)
		}
	}
	return s.Agreement(c.ID) == pb.Agreement_AGREEMENT_DIVERGED
}

// hasReplicas reports whether a chunk has file data in more than one replica.
func hasReplicas(c state.Chunk) bool {
	return c.Committed && !c.IsShard() && !c.Coded() && len(c.Chain) > 1
}

// members returns the members that can be compared now, in chain order.
func (s *Service) members(c state.Chunk) (nodes []proto.NodeID) {
	for _, m := range s.cfg.Chains.Readers(c) {
		if m.Address != "" && m.Connected && m.Good(c.Version) {
			nodes = append(nodes, m.Node)
		}
	}
	return nodes
}

// compare returns how the replicas on some members differ. Blocks is 0 if they are equal.
func (s *Service) compare(ctx context.Context, c state.Chunk, nodes []proto.NodeID) (state.SetDivergence, error) {
	if len(nodes) < 2 {
		return state.SetDivergence{}, proto.E(proto.TooFewReplicas, "compare", command.Subject(c),
			"fewer than two good replicas are on chunkservers that are up")
	}
	found, err := s.cfg.Commands.Compare(ctx, c, nodes, s.cfg.Rate)
	return state.SetDivergence{
		Chunk: c.ID, Blocks: found.GetBlocks(), Offset: uint32(found.GetFirstOffset()), Nodes: nodes, Variants: found.GetVariants(),
	}, err
}

// check compares a chunk's good replicas and records a difference. whole reports whether those
// were all of its replicas.
func (s *Service) check(ctx context.Context, c state.Chunk, locked bool) (whole bool, err error) {
	nodes := s.members(c)
	d, err := s.compare(ctx, c, nodes)
	if err != nil || d.Blocks == 0 {
		return len(nodes) == len(c.Chain), err
	}
	if !locked {
		unlock, err := s.cfg.Locks.Lock(ctx, c.ID)
		if err != nil {
			return false, err
		}
		defer unlock()
	}
	if now, live := s.cfg.Store.Chunk(c.ID); !live || now.Version != c.Version || !slices.Equal(s.members(now), nodes) {
		return false, proto.E(proto.WrongVersion, "compare", command.Subject(c), "its chain has changed meanwhile")
	}
	return true, s.record(d)
}

// record keeps the first description of a divergence, which may name replicas that are gone since.
// The caller holds the chunk's lock.
func (s *Service) record(d state.SetDivergence) error {
	if s.Agreement(d.Chunk) == pb.Agreement_AGREEMENT_DIVERGED {
		return nil
	}
	event.ReplicasDiffer(s.cfg.Log, d.Chunk, Describe(d))
	if s.propose(&d) == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.unsaved) >= state.MaxDivergences {
		return proto.E(proto.NoSpace, "record the divergence of", "chunk "+d.Chunk.String(), "too many are unresolved")
	}
	s.unsaved[d.Chunk] = d
	return nil
}

func (s *Service) propose(c state.Command) error {
	_, err := s.cfg.Store.Propose(c)
	return err
}

// forget removes a chunk's record.
func (s *Service) forget(id proto.ChunkID) error {
	var logged bool
	s.cfg.Store.Read(func(st *state.State) { _, logged = st.Divergence(id) })
	if logged {
		if err := s.propose(&state.SetDivergence{Chunk: id}); err != nil {
			return err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.unsaved, id)
	return nil
}

// Describe says how much differs, and which chunkservers agree with each other.
func Describe(d state.SetDivergence) string {
	var groups []string
	for first := range d.Nodes {
		var group []string
		for i, node := range d.Nodes {
			if d.Variants[i] == uint32(first) {
				group = append(group, fmt.Sprint(node))
			}
		}
		if len(group) > 0 {
			groups = append(groups, strings.Join(group, " and "))
		}
	}
	what := fmt.Sprintf("%d blocks differ, the first", d.Blocks)
	if d.Blocks == 1 {
		what = "1 block differs,"
	}
	return fmt.Sprintf("%s at byte %d of the chunk, between chunkservers %s", what, d.Offset, strings.Join(groups, " versus "))
}

// Resolve gives all members of a diverged chunk the bytes of one, and removes the record. The
// replicas that it changes are copied to the quarantine first. It may be repeated after an error.
func (s *Service) Resolve(ctx context.Context, id proto.ChunkID, keep proto.NodeID) error {
	fail := func(kind proto.Kind, format string, args ...any) error {
		return proto.E(kind, "resolve", "chunk "+id.String(), fmt.Sprintf(format, args...))
	}
	unlock, err := s.cfg.Locks.Lock(ctx, id)
	if err != nil {
		return err
	}
	defer unlock()
	c, live := s.cfg.Store.Chunk(id)
	switch {
	case !live:
		return fail(proto.NotFound, "there is no such chunk")
	case s.Agreement(id) != pb.Agreement_AGREEMENT_DIVERGED:
		return fail(proto.Invalid, "its replicas are not known to differ; run 'distrifs fsck --compare'")
	case c.Coded(): // an encoding was nearly done when the difference was found
		return s.forget(id)
	case !slices.Contains(c.Chain, keep):
		return fail(proto.Invalid, "chunkserver %d has no current replica of it; the chunkservers %v have", keep, c.Chain)
	case len(s.members(c)) < len(c.Chain):
		return fail(proto.TooFewReplicas, "all of the chunkservers %v must be up and have a good replica; try again after repair", c.Chain)
	}
	if err := s.cfg.Chains.Overrule(ctx, c, keep); err != nil {
		return err
	}
	event.ReplicasResolved(s.cfg.Log, id, keep)
	return s.forget(id)
}
