package chain

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/command"
	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// suspectTimeout is how long a suspect may take to show that it is alive. A writer should stall for
// at most 2.5 s, of which it takes up to 2 s to notice a silence and 0.1 s to replace the chain.
const suspectTimeout = 400 * time.Millisecond

// failure is why a chain must be replaced.
type failure struct {
	suspects  []proto.NodeID
	unwritten bool           // no write to the chunk was ever acknowledged
	full      bool           // the suspects themselves reported that they are out of space
	tooSmall  []proto.NodeID // must not join: a copy would not fit
	faulty    []proto.NodeID // suspects that have failed a command, and not for lack of space
	waited    bool           // the writer may only have waited for a copy, which is done
}

// ReportFailure replaces a chain that failed for a writer:
//
//  1. It locks the chunk. A report about an old version is answered with the current chain.
//  2. It chooses the survivors. If they are fewer than min-replicas, new members join or connected
//     suspects stay. Survivors must answer before a member with the data is dropped for them.
//  3. It logs the next version with the new chain.
//  4. It resyncs the survivors at that version, and the new members copy from them.
//  5. Members that fail become suspects, and it repeats from step 2. If the data is then gone from
//     the chain, it falls back to the members that it dropped.
//
// Every member has confirmed the returned chain. Its version is higher than the reported one even
// if the members are the same, because chunkservers refuse a version at which a write has failed.
// mayWrite authorizes the reporter inside Store.Read.
//
// Errors: TooFewReplicas or Unavailable if it may succeed later; NoSpace; IO if the data is lost;
// NotFound if the chunk is gone, which includes an unwritten chunk without replicas or with a dead
// writer's data.
func (m *Manager) ReportFailure(ctx context.Context, req *pb.ReportChainFailureRequest, client string,
	mayWrite func(*state.State, proto.InodeID) proto.Kind) (*pb.ChunkLocation, error) {
	ctx, cancel := context.WithTimeout(ctx, RequestTimeout)
	defer cancel()
	busy := unavailable("the chain is being changed; try again")
	joining := m.joining(req)
	unlock, err := m.cfg.Locks.Lock(ctx, proto.ChunkID(req.Chunk))
	if err != nil {
		return nil, busy
	}
	c, kind := m.reportedChunk(req, mayWrite)
	if kind != proto.OK {
		unlock()
		return nil, kind
	}
	if c.Coded() { // the chain that failed has been replaced by shards
		defer unlock()
		return m.Locate(c), nil
	}
	if req.Unwritten && !c.Committed && m.holdsOnlyDeadWrites(c) {
		defer unlock()
		return nil, m.discard(c, "may hold data of an expired session")
	}
	m.cfg.Log.Info("chain failure reported", "chunk", c.ID, "version", req.Version, "current", c.Version,
		"suspects", req.Failed, "by", client, "reason", req.Reason)
	f := failure{unwritten: req.Unwritten, full: req.Full}
	outdated := proto.Version(req.Version) < c.Version
	if !outdated { // otherwise the suspects belong to an earlier chain
		for _, node := range req.Failed {
			f.suspects = append(f.suspects, proto.NodeID(node))
		}
		if f.waited = len(joining) > 0 && !f.full && len(health.Without(f.suspects, joining...)) == 0 && m.Intact(&c); f.waited {
			f.suspects = nil
		} else if !f.full {
			m.cfg.Nodes.ChainFailed(c.Chain, f.suspects)
		}
	}
	err = m.detach(ctx, busy, func(ctx context.Context) (err error) {
		defer unlock()
		if len(f.suspects) == 0 && m.cfg.Nodes.Good(c) == len(c.Chain) { // the writer has only met a planned change
			defer m.BeginChange(c.ID)()
		}
		c, err = m.recoverChain(ctx, c, f, outdated)
		return err
	})
	if err != nil {
		return nil, err
	}
	return m.Locate(c), nil
}

// joining lists the members of a reported chain that are known to have no replica yet.
func (m *Manager) joining(req *pb.ReportChainFailureRequest) []proto.NodeID {
	c, live := m.cfg.Store.Chunk(proto.ChunkID(req.Chunk))
	if !live || !c.Committed || c.Version == health.FirstVersion || c.Version != proto.Version(req.Version) {
		return nil
	}
	return m.Health(c).Select(func(x registry.Member) bool { return x.Connected && x.Known && x.Holds.Version == 0 })
}

func (m *Manager) reportedChunk(req *pb.ReportChainFailureRequest, mayWrite func(*state.State, proto.InodeID) proto.Kind) (c state.Chunk, kind proto.Kind) {
	m.cfg.Store.Read(func(st *state.State) {
		var ok bool
		switch c, ok = st.Chunk(proto.ChunkID(req.Chunk)); {
		case !ok || c.IsShard():
			kind = proto.NotFound
		case c.Shared(): // it has no writer, but a file that contains it is being synced
			kind = mayWrite(st, proto.InodeID(req.Inode))
		default:
			kind = mayWrite(st, c.Inode)
		}
	})
	if kind == proto.OK && proto.Version(req.Version) > c.Version {
		kind = proto.Invalid // never issued
	}
	return c, kind
}

// Materialize gives every member of an uncommitted chunk a replica at the next version, empty if
// nothing was written, so that the chunk can move. It does nothing while a live member has not
// reported. The caller holds the chunk's lock.
func (m *Manager) Materialize(ctx context.Context, c state.Chunk) error {
	unwritten := true
	for _, member := range m.cfg.Nodes.Members(c) {
		if member.Alive && !(member.Connected && member.Known) {
			return nil
		}
		unwritten = unwritten && member.Holds == registry.Replica{}
	}
	_, err := m.recoverChain(ctx, c, failure{unwritten: unwritten}, false)
	return err
}

// recoverChain returns a working chain. outdated says that the failure was at an earlier version.
func (m *Manager) recoverChain(ctx context.Context, c state.Chunk, f failure, outdated bool) (state.Chunk, error) {
	ctx, cancel := context.WithTimeout(ctx, m.cfg.Commands.CopyTimeout)
	defer cancel()
	m.query(ctx, c, f.suspects)
	if !f.unwritten && c.Version == health.FirstVersion {
		// A member may have received its first write since its last heartbeat.
		empty := m.Health(c).Select(func(x registry.Member) bool { return x.Connected && x.Known && x.Holds.Version == 0 })
		m.cfg.Commands.SetVersions(ctx, empty, "confirm version", c, command.VersionOptions{})
	}
	h, err := m.resolveDoubt(ctx, c)
	if c = h.Chunk; err == nil {
		c, err = m.resyncLagging(ctx, h)
	}
	if err == nil && (!outdated || slices.Contains(m.Health(c).Readable(), false)) {
		c, err = m.replaceOrReclaim(ctx, c, f)
	}
	switch {
	case proto.KindOf(err) != proto.IO:
	case f.unwritten && !c.Committed:
		err = m.discard(c, "has no replicas")
	case slices.ContainsFunc(m.cfg.Nodes.Members(c), mayReturn):
		// IO would make the client drop accepted writes; it decides how long to wait.
		err = unavailable("every chunkserver that may have a replica is down")
	}
	return c, err
}

// discard frees an unwritten chunk and returns the error for its writer.
func (m *Manager) discard(c state.Chunk, why string) error {
	if _, err := m.cfg.Store.Propose(&state.DropAssigned{Inode: c.Inode, Chunks: []proto.ChunkID{c.ID}}); err != nil {
		return &proto.Error{Kind: proto.KindOf(err), Op: "drop", Subject: command.Subject(c), Err: err}
	}
	m.cfg.Log.Info("dropped an unwritten chunk that "+why, "chunk", c.ID, "version", c.Version)
	return proto.E(proto.NotFound, "", command.Subject(c), "the chunk is unwritten and "+why+"; request a new one")
}

// replace is steps 2 to 5 of ReportFailure.
func (m *Manager) replace(ctx context.Context, c state.Chunk, f failure) (state.Chunk, error) {
	var accuser proto.NodeID
	if f.full { // a member that relays its successor's NoSpace accuses nobody
		f.tooSmall = m.tooSmallFor(ctx, c)
		m.cfg.Nodes.Full(f.suspects)
	} else {
		m.cfg.Nodes.Suspect(f.suspects)
		accuser, _ = m.accusers.Peek(c.ID)
		defer func(failed state.Chunk, suspects []proto.NodeID) {
			if c.Version != failed.Version { // a report that is repeated after a refusal is no second accusation
				m.recordAccuser(failed, suspects)
			}
		}(c, f.suspects)
	}
	ctx, full := command.TrackFull(ctx)
	suspect := func(nodes []proto.NodeID) {
		f.suspects, accuser = append(f.suspects, nodes...), 0
		f.faulty = append(f.faulty, health.Filter(nodes, func(node proto.NodeID) bool { return !full.Contains(node) })...)
	}
	writable := c // the last chain that may have acknowledged a write
	for ctx.Err() == nil {
		h := m.Health(c)
		if _, err := m.reload(c); err != nil { // the replicas may be missing because it was freed
			return c, err
		}
		survivors, joiners, err := m.nextChain(h, f, accuser)
		if err != nil && writable.Version != c.Version && h.Hopeless() {
			survivors, joiners, err = m.fallBack(ctx, c, writable, f.suspects, err)
		}
		if err != nil {
			return c, err
		}
		if silent := m.unconfirmed(ctx, h, survivors, f.suspects); len(silent) > 0 {
			suspect(silent)
			continue
		}
		if m.accuserIsFaulty(ctx, h, survivors) {
			f.suspects, accuser = nil, 0
			if c, err = m.resyncLagging(ctx, m.Health(c)); err != nil {
				return c, err
			}
			continue
		}
		if f.unwritten && !c.Committed && stranded(h, survivors) && m.othersHaveNoData(c) {
			return c, m.discard(c, "is only on an unreachable chunkserver")
		}
		if !m.VerifySoleSource(ctx, c, survivors) {
			return c, unavailable("the only remaining replica failed verification; try again, others may return")
		}
		if err := m.adoptVersion(ctx, c, survivors); err != nil {
			return c, err
		}
		if c, err = m.Set(c, slices.Concat(survivors, joiners), "chain failed"); err != nil {
			return c, err
		}
		var failed []proto.NodeID
		if f.waited && len(f.suspects) == 0 {
			failed = m.Advance(ctx, c, survivors)
		} else {
			failed = m.resync(ctx, m.Health(c), survivors, f.unwritten)
		}
		if len(failed) == 0 || len(joiners) == 0 {
			writable = c
		}
		if len(failed) == 0 {
			failed = m.cfg.Commands.Copy(ctx, joiners, c, survivors, 0)
		}
		if len(failed) == 0 {
			syncx.Notify(m.cfg.RepairWake)
			return m.reload(c)
		}
		suspect(failed)
	}
	return c, unavailable("the chunkservers did not confirm the new chain; try again")
}

// accuserIsFaulty probes a sole survivor for which live members are about to be dropped. One that
// cannot send large packets makes each of them fail in turn, and nobody could copy from it (L4).
func (m *Manager) accuserIsFaulty(ctx context.Context, h health.Chain, survivors []proto.NodeID) bool {
	return len(survivors) == 1 && m.cfg.Expose != nil &&
		len(health.Without(slices.Concat(h.Sources(), h.Lagging()), survivors...)) > 0 && m.cfg.Expose(ctx, survivors[0])
}

// stranded reports whether the survivors have replicas that nobody can copy.
func stranded(h health.Chain, survivors []proto.NodeID) bool {
	cutOff := h.Select(func(x registry.Member) bool { return x.Unreachable > 0 && x.Holds.Version != 0 })
	return len(health.Without(survivors, cutOff...)) == 0
}

func minReplicas(c state.Chunk) int { return int(c.Policy.MinReplicas) }

// labeled returns the nodes that have a label that the rule allows.
func (m *Manager) labeled(nodes []proto.NodeID, rule registry.Rule) []proto.NodeID {
	return health.Filter(nodes, func(node proto.NodeID) bool { return rule.Allows(m.cfg.Nodes.Site(node)) })
}

// recordAccuser keeps the predecessor of the first suspect that has one, for the chunk's next failure.
func (m *Manager) recordAccuser(c state.Chunk, suspects []proto.NodeID) {
	m.accusers.Remove(c.ID)
	for i := 1; i < len(c.Chain); i++ {
		if slices.Contains(suspects, c.Chain[i]) {
			m.accusers.Add(c.ID, c.Chain[i-1])
			break
		}
	}
}

// fallBack restarts a chain from members that were dropped for others that have since lost their
// replicas. No later chain was ever complete, so they still hold every acknowledged byte at the
// version of writable. If there are none, it returns cause.
func (m *Manager) fallBack(ctx context.Context, c, writable state.Chunk, suspects []proto.NodeID, cause error) (survivors, joiners []proto.NodeID, err error) {
	dropped := health.Filter(health.Without(writable.Chain, c.Chain...), func(node proto.NodeID) bool {
		held := m.cfg.Nodes.Holds(node, c)
		return held.Version == writable.Version && held.Sound() && !held.Failing && m.cfg.Nodes.Connected(node)
	})
	failed := m.cfg.Commands.SetVersions(ctx, dropped, "fallback to a dropped replica", c, command.VersionOptions{})
	if survivors = health.Without(dropped, failed...); len(survivors) == 0 {
		return nil, nil, cause
	}
	missing := max(0, minReplicas(c)-len(survivors))
	joiners, err = m.cfg.Nodes.Extend(registry.ReplicaRule(c.Policy), survivors, missing, missing, suspects...)
	return survivors, joiners, err
}

// unconfirmed returns the survivors that fail to confirm a writable replica. It asks only if a good
// member is about to be dropped on suspicion, because what the registry knows of the survivors may
// be a heartbeat old.
func (m *Manager) unconfirmed(ctx context.Context, h health.Chain, survivors, suspects []proto.NodeID) []proto.NodeID {
	if len(health.Without(h.Sources(), survivors...)) == 0 {
		return nil
	}
	return m.cfg.Commands.Each(survivors, "confirm version", h.Chunk, func(node proto.NodeID) error {
		ctx := ctx
		if slices.Contains(suspects, node) { // it has just been silent, so do not wait long
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, suspectTimeout)
			defer cancel()
		}
		replica, err := m.cfg.Commands.SetVersion(ctx, node, h.Chunk, command.VersionOptions{})
		switch {
		case err != nil:
		case replica.GetFailing():
			err = proto.E(proto.IO, "write to", command.Subject(h.Chunk), fmt.Sprintf("the disk of chunkserver %d has failed", node))
		case replica.GetCorrupt():
			err = proto.E(proto.DataCorrupt, "write to", command.Subject(h.Chunk), fmt.Sprintf("the replica on chunkserver %d is corrupt", node))
		}
		return err
	})
}

// VerifySoleSource checks and syncs a replica that is about to become the only source of a chunk,
// because members that could return with good data are dropped for it. It returns false if the
// replica is corrupt, its disk fails or its chunkserver does not answer. It also checks sources
// that are all on failed disks, which would stop serving if they could not adopt the next version.
func (m *Manager) VerifySoleSource(ctx context.Context, c state.Chunk, sources []proto.NodeID) bool {
	if len(sources) > 0 && !slices.ContainsFunc(sources, func(node proto.NodeID) bool {
		held := m.cfg.Nodes.Holds(node, c)
		return !held.Failing || held.Version != c.Version || !held.Sound()
	}) {
		return len(m.Verified(ctx, c, sources)) > 0
	}
	if len(sources) != 1 || len(c.Chain) == 1 {
		return true
	}
	if held := m.cfg.Nodes.Holds(sources[0], c); held.Version != c.Version || !held.Sound() {
		return true // it is the last resort
	}
	return len(m.Verified(ctx, c, sources)) > 0
}

// Verified returns the sources whose replicas match their checksums and can be synced.
func (m *Manager) Verified(ctx context.Context, c state.Chunk, sources []proto.NodeID) []proto.NodeID {
	return health.Without(sources, m.cfg.Commands.SetVersions(ctx, sources, "verify", c, command.VersionOptions{Verify: true, Sync: true})...)
}

// nextChain chooses the members that stay and those that join.
func (m *Manager) nextChain(h health.Chain, f failure, accuser proto.NodeID) (survivors, joiners []proto.NodeID, err error) {
	if m.awaitsRegistration(h, f) {
		return nil, nil, unavailable("the master has just started and some chunkservers have not registered yet")
	}
	survivors = h.Survivors(f.unwritten, f.suspects, accuser)
	if joiners, ok := m.joiners(h, survivors, f); ok {
		return survivors, joiners, nil
	}
	fail := func(kind proto.Kind, format string, args ...any) (_, _ []proto.NodeID, _ error) {
		return nil, nil, proto.E(kind, "", "", fmt.Sprintf(format, args...))
	}
	chain := h.Chunk.Chain
	all := h.Survivors(f.unwritten, nil, 0) // suspicion alone never takes a chain below min-replicas
	if f.full && len(all) > len(survivors) {
		const short = "%d of the chain's %d chunkservers have free space and %d are needed; "
		if len(health.Without(all, f.faulty...)) < len(all) { // NoSpace would make the writer drop its data
			return fail(proto.Unavailable, "a chunkserver of the chain is full and another has failed; try again")
		}
		if m.cfg.Nodes.Awaits(chain) {
			return fail(proto.TooFewReplicas, short+"others may reconnect shortly", len(survivors), len(chain), minReplicas(h.Chunk))
		}
		return fail(proto.NoSpace, short+"all others are full", len(survivors), len(chain), minReplicas(h.Chunk))
	}
	if joiners, ok := m.joiners(h, all, f); ok {
		return all, joiners, nil
	}
	switch {
	case len(all) > 0 && m.lacksOnlySpace(h, all, f) && !m.cfg.Nodes.Awaits(chain):
		return fail(proto.NoSpace, "no chunkserver has space for another replica; at least %d are needed", minReplicas(h.Chunk))
	case len(all) > 0:
		return fail(proto.TooFewReplicas, "%d of %d replicas are left and no chunkserver can take another; at least %d are needed",
			len(all), len(chain), minReplicas(h.Chunk))
	case m.isLost(h):
		return fail(proto.IO, "no member of the chain has a replica any more")
	}
	return fail(proto.Unavailable, "no connected member of the chain has a good replica")
}

// joiners chooses the chunkservers that bring the survivors up to min-replicas. It fails if there
// are too few, or no survivor to copy from.
func (m *Manager) joiners(h health.Chain, survivors []proto.NodeID, f failure) (joiners []proto.NodeID, ok bool) {
	rule, missing := registry.ReplicaRule(h.Chunk.Policy), minReplicas(h.Chunk)-len(survivors)
	if missing <= 0 || len(survivors) == 0 {
		return nil, missing <= 0
	}
	refill, exclude := m.labeled(h.Refillable(f.unwritten, f.suspects), rule), h.Chunk.Chain
	if f.full { // any heartbeat makes a full suspect look usable again
		exclude = slices.Concat(exclude, f.suspects, f.tooSmall)
	}
	others, err := m.cfg.Nodes.Extend(rule, survivors, missing, missing, exclude...)
	if err != nil && len(refill) < missing {
		return nil, false
	}
	// A member that lost its replica rejoins only if it adds a host or no other server can join.
	joiners = m.cfg.Nodes.Topology().Choose(survivors, slices.Concat(others, refill), missing, rule)
	return joiners, joiners != nil
}
