package chain

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/distrifs/distrifs/internal/background"
	"github.com/distrifs/distrifs/meta/internal/command"
	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Members of a chain agree on every acknowledged byte. They may differ in other bytes after a write
// failed in mid-chain, or its client or a chunkserver died. A resync makes them identical at a
// version that no client writes at yet:
//
//  1. The source adopts the version. It then refuses older ones, so its contents are final.
//  2. The others refuse older versions too, fetch the blocks whose hashes differ from the
//     source's, and adopt the version.
//
// The chunk's location is hidden in between. Otherwise a client could read an unacknowledged byte
// from the source that vanishes if the source dies.
//
// Every function in this file needs the chunk's lock.

// Resync brings nodes to the chunk's version and makes them identical to each other and to the
// members that have it already. It returns the nodes that failed; if the source failed, the others
// were not tried. The caller holds the chunk's lock.
func (m *Manager) Resync(ctx context.Context, c state.Chunk, nodes []proto.NodeID) (failed []proto.NodeID) {
	return m.resync(ctx, m.Health(c), nodes, false)
}

// Advance is Resync after a change of version that no failed write has caused. If the nodes are
// healthy and no writer has died, they need not read their data.
func (m *Manager) Advance(ctx context.Context, c state.Chunk, nodes []proto.NodeID) (failed []proto.NodeID) {
	h := m.Health(c)
	source := h.ResyncSource(nodes)
	mayDiffer := func(x registry.Member) bool {
		healthy := x.Holds.Sound() && !x.Holds.Broken && x.Holds.Version.Next() == c.Version
		return !healthy && (x.Node == source.Node || slices.Contains(nodes, x.Node))
	}
	if source.Node == 0 || slices.ContainsFunc(h.Members, mayDiffer) || m.fencing.has(c.ID) || m.MayStillChange(c.Inode) {
		return m.Resync(background.Without(ctx), c, nodes)
	}
	source = m.sourceThatFits(ctx, c, source, nodes)
	defer m.fencing.hide(c.ID)()
	if failed = m.cfg.Commands.SetVersions(ctx, []proto.NodeID{source.Node}, "set version", c, command.VersionOptions{}); len(failed) > 0 {
		return failed
	}
	return m.cfg.Commands.CopyQuiescent(ctx, health.Without(nodes, source.Node), c, source.Node)
}

// resync is Resync that creates empty replicas of an unwritten chunk if there are none.
func (m *Manager) resync(ctx context.Context, h health.Chain, nodes []proto.NodeID, unwritten bool) (failed []proto.NodeID) {
	if len(nodes) == 0 {
		return nil
	}
	c, source := h.Chunk, h.ResyncSource(nodes)
	if source.Node == 0 || source.Holds.Version == 0 && !unwritten || c.Committed && h.NeedsGuess(source) {
		return nodes // a disconnected member may have the data
	}
	return m.resyncFrom(ctx, c, m.sourceThatFits(ctx, c, source, nodes), nodes)
}

// resyncFrom is resync with a given source.
func (m *Manager) resyncFrom(ctx context.Context, c state.Chunk, source registry.Member, nodes []proto.NodeID) (failed []proto.NodeID) {
	from := []proto.NodeID{source.Node}
	if !source.Good(c.Version) {
		defer m.fencing.hide(c.ID)()
		ctx = background.Without(ctx) // readers wait
		opts := command.VersionOptions{Create: source.Holds.Version == 0 && !c.Committed, Authoritative: source.Holds.Unclean}
		if opts.Authoritative {
			m.cfg.Store.Read(func(st *state.State) { opts.GrowingFrom = state.GrowingFrom(st, c) })
		}
		if failed = m.cfg.Commands.SetVersions(ctx, from, "set version", c, opts); len(failed) > 0 {
			return failed
		}
	}
	others := health.Without(nodes, source.Node)
	if source.Holds.Torn || source.Holds.IsCopy() {
		m.reportGuess(c, source)
		return m.cfg.Commands.Overrule(ctx, others, c, source.Node, pb.Agreement_AGREEMENT_GUESSED)
	}
	return m.cfg.Commands.Copy(ctx, others, c, from, 0)
}

// resyncLagging resyncs the lagging members at the logged version. If no good member is connected
// and a disconnected one may hold that version with other contents, it raises the version first,
// so that this member is not taken for identical when it returns. It does the same if a write has
// failed behind the source, which serves no resync at that version.
func (m *Manager) resyncLagging(ctx context.Context, h health.Chain) (state.Chunk, error) {
	c, lagging := h.Chunk, h.Lagging()
	if len(lagging) == 0 {
		return c, nil
	}
	if source := h.ResyncSource(lagging); source.Good(c.Version) && source.Holds.Broken {
		return m.raise(ctx, c, slices.Concat(h.Sources(), lagging), "a write has failed")
	}
	serving, unknown := false, false
	for i, s := range h.Status {
		connected := h.Members[i].Connected
		serving = serving || s == health.Good && connected
		unknown = unknown || s == health.Pending || s != health.Lost && !connected
	}
	if unknown && !serving {
		return m.raise(ctx, c, lagging, "a member is unreachable")
	}
	m.Resync(ctx, c, lagging)
	return m.reload(c)
}

// CatchUp brings the members to the logged version. If all of them may lack acknowledged bytes, it
// raises the version and resyncs them from the last resort, but not while a pending member may have
// those bytes. The caller holds the chunk's lock.
func (m *Manager) CatchUp(ctx context.Context, c state.Chunk) (err error) {
	m.query(ctx, c, nil)
	h, err := m.resolveDoubt(ctx, c)
	if err != nil || h.Chunk.Version != c.Version {
		return err
	}
	if _, ok := h.LastResort(); ok && h.MayLoseWrites(c.Chain) {
		_, err = m.raise(ctx, c, h.Select(func(x registry.Member) bool { return health.Eligible(x, c) }), "power loss")
	} else {
		_, err = m.resyncLagging(ctx, h)
	}
	return err
}

// Fence raises a chunk's version and resyncs its replicas. Afterwards no earlier writer can write,
// and the replicas agree on every byte. The caller holds the chunk's lock.
func (m *Manager) Fence(ctx context.Context, c state.Chunk) error {
	ctx = background.Without(ctx)
	m.query(ctx, c, nil)
	h, err := m.resolveDoubt(ctx, c)
	if err == nil {
		c, err = m.resyncLagging(ctx, h)
	}
	if err == nil {
		_, err = m.replace(ctx, c, failure{})
	}
	return err
}

// Overrule gives all members the bytes of one, at the next version. All must be good. The caller
// holds the chunk's lock.
func (m *Manager) Overrule(ctx context.Context, c state.Chunk, source proto.NodeID) (err error) {
	defer m.fencing.hide(c.ID)()
	defer func() { err = cmp.Or(err, m.cfg.EmptyDiskCaches()) }() // even a failure may have changed some replicas
	c, err = m.Set(c, c.Chain, "an operator has chosen a replica")
	if err != nil {
		return err
	}
	failed := m.cfg.Commands.SetVersions(ctx, []proto.NodeID{source}, "set version", c, command.VersionOptions{})
	if len(failed) == 0 {
		failed = m.cfg.Commands.Overrule(ctx, health.Without(c.Chain, source), c, source, pb.Agreement_AGREEMENT_OVERRULED)
	}
	if len(failed) > 0 {
		return proto.E(proto.IO, "resync", command.Subject(c), fmt.Sprintf("it failed on the chunkservers %v; 'distrifs events' has the cause", failed))
	}
	return nil
}

// raise resyncs nodes at the next version without changing the chain.
func (m *Manager) raise(ctx context.Context, c state.Chunk, nodes []proto.NodeID, why Reason) (state.Chunk, error) {
	// adoptVersion leaves replicas unclean, which must not be taken for a sign of a refused write.
	assess := m.reportedHealth
	if slices.ContainsFunc(m.Health(c).Members, func(x registry.Member) bool { return x.Holds.Unfenced && slices.Contains(nodes, x.Node) }) {
		assess = m.Health
	}
	if err := m.adoptVersion(ctx, c, nodes); err != nil {
		return c, err
	}
	c, err := m.Set(c, c.Chain, why)
	if err != nil {
		return c, err
	}
	if why == Convert {
		m.Advance(ctx, c, nodes)
	} else {
		m.resync(ctx, assess(c), nodes, false)
	}
	return m.reload(c)
}

// adoptVersion makes it safe to raise the version. A replica two versions behind is not trusted, so
// those with every acknowledged byte must not be left there by a series of crashes. Unless a
// survivor is good, all eligible members adopt the logged version. They are unclean at it, because
// they have not been compared. It fails with Unavailable if no survivor ends up with the version.
func (m *Manager) adoptVersion(ctx context.Context, c state.Chunk, survivors []proto.NodeID) error {
	var older []proto.NodeID
	adopted := false
	for _, member := range m.cfg.Nodes.Members(c) {
		survives := slices.Contains(survivors, member.Node)
		switch {
		case survives && member.Good(c.Version):
			return nil
		case !health.Eligible(member, c):
		case member.Holds.Version == c.Version:
			adopted = adopted || survives
		default:
			older = append(older, member.Node)
		}
	}
	if len(older) == 0 {
		return nil
	}
	failed := m.cfg.Commands.SetVersions(ctx, older, "adopt version", c, command.VersionOptions{Unclean: true})
	for _, node := range health.Without(older, failed...) {
		adopted = adopted || slices.Contains(survivors, node)
	}
	if !adopted {
		return proto.E(proto.Unavailable, "raise version of", command.Subject(c), "no chunkserver confirmed the current version; try again")
	}
	return nil
}
