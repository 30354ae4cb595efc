package admin

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const seeSalvaging = `see "Salvaging a file" in docs/OPERATIONS.md`

const labelRemedy = "no chunkserver with that label can take it now: restart one with that --label, bring one back, or add space to one; nothing is lost"

// checkChunks checks every committed chunk of the frozen state that is still live. It gives up if the
// verdict on one depends on a block report that is under way.
func (f *fsck) checkChunks() (complete bool, err error) {
	complete = true
	topology := f.cfg.Nodes.Topology()
	f.tree.EachChunk(1, func(c state.Chunk) bool {
		if err = f.sendExcessFindings(); err != nil {
			return false
		}
		if now, live := f.cfg.Store.Chunk(c.ID); live && c.Committed && !c.IsShard() {
			f.summary.Chunks++
			if now.Changed {
				if f.checkChanged(now); !f.accept {
					return f.ctx.Err() == nil
				}
				now.Changed = false
			}
			f.checkDivergence(now)
			if now.Coded() {
				complete = f.checkCoded(topology, now)
				return complete && f.ctx.Err() == nil
			}
			if f.cfg.Nodes.Good(now) < int(now.Policy.Replicas) {
				if reporting, _ := f.cfg.Nodes.Unreported(now); reporting > 0 {
					complete = f.cfg.Nodes.Recent(c.ID) // a busy writer always has such chunks
					return complete
				}
				f.checkDegraded(c.ID)
			} else if f.cfg.Repair.Misplaced(topology, now) {
				f.addMisplaced(topology, now)
			}
		}
		return f.ctx.Err() == nil
	})
	return complete, err
}

func (f *fsck) addMisplaced(t *registry.Topology, c state.Chunk) {
	rule, problem, target := registry.ChunkRule(c), "replicas share a host", "other host"
	unlabeled := !t.Labeled(c.Chain, rule)
	var addresses []string
	for _, member := range f.cfg.Nodes.Members(c) {
		if member.Good(c.Version) && !(unlabeled && rule.Wants(f.cfg.Nodes.Site(member.Node))) {
			addresses = append(addresses, member.Address)
		}
	}
	switch {
	case unlabeled:
		problem, target = fmt.Sprintf("replicas are on chunkservers without the label %q", rule.Label), "chunkserver with that label"
	case rule.PerRack > 0 && t.Spread(c.Chain) == len(c.Chain):
		problem, target = "replicas share a rack", "other rack"
	}
	remedy := "no " + target + " can take it now: bring one back, add space to one, or decommission chunkservers that are gone; nothing is lost"
	if unlabeled {
		remedy = labelRemedy
	}
	if f.cfg.Repair.Active(c.ID) || f.cfg.Repair.CanRelocate(t.KeepingReserve(), f.tree, c) {
		remedy = "it is being moved to another " + strings.TrimPrefix(target, "other ") + "; nothing is lost"
	}
	f.add(c, pb.FsckKind_FSCK_MISPLACED, fmt.Sprintf("%s (%s)", problem, strings.Join(addresses, ", ")), remedy)
}

// checkDegraded rechecks, under its lock, a chunk that seemed to lack good replicas. A recoverable
// chunk that is being worked on is not a finding.
func (f *fsck) checkDegraded(id proto.ChunkID) {
	unlock, locked := f.cfg.Locks.TryLock(id)
	if locked {
		defer unlock()
	}
	c, live := f.cfg.Store.Chunk(id)
	if !live || c.Coded() {
		return
	}
	good, h := f.cfg.Nodes.Good(c), f.cfg.Chains.Health(c)
	recoverable, replicas := good > 0 || h.WillServe(), int(c.Policy.Replicas)
	var detail string
	switch {
	case good >= replicas || recoverable && (!locked || f.cfg.Repair.Active(id)) && f.cfg.Repair.Obstacle() == "":
		return
	case f.cfg.Repair.Plan(c).Fence:
		holders := h.Select(func(m registry.Member) bool { return m.Good(c.Version) })
		detail = fmt.Sprintf("%d of %d replicas have every acknowledged byte, and may differ where a write failed", len(holders), replicas)
	case good > 0:
		detail = fmt.Sprintf("%d of %d replicas are good", good, replicas)
	case recoverable && f.cfg.Nodes.Exists(c):
		detail = "it is left only on failed disks or unreachable chunkservers"
	case recoverable:
		detail = "no replica has confirmed the latest version yet"
	case f.accept && locked && f.cfg.Chains.Accept(f.ctx, c):
		f.summary.Healed++
		return
	default:
		f.addLost(h)
		return
	}
	f.add(c, pb.FsckKind_FSCK_UNDER_REPLICATED, detail, f.repairRemedy(h))
}

func (f *fsck) repairRemedy(h health.Chain) string {
	switch c, p := h.Chunk, f.cfg.Repair.Plan(h.Chunk); {
	case slices.ContainsFunc(h.Members, func(m registry.Member) bool { return m.Holds.Version > c.Version }):
		return "repair does not overwrite the newer replicas, which may hold later writes: " + seeSalvaging
	case p.Rescue && !p.Needed():
		return "no chunkserver can take it from its failed disk: keep the disk, and add a disk or a chunkserver"
	case p.Rescue:
		return "repair is copying it from its failed disk: keep the disk"
	case f.waitsForSpace(c, p):
		return "no chunkserver has space to repair it: free space (see 'distrifs space') or add chunkservers; nothing is lost"
	case f.cfg.Repair.IsPaused(f.tree, c):
		return "repair is paused to leave the last space to writers: free space (see 'distrifs space') or add chunkservers; nothing is lost"
	case p.Needed():
		return f.underRepair()
	}
	return "add chunkservers, or bring back those that are down; nothing is lost"
}

// underRepair is the remedy for a chunk that repair is trying to help.
func (f *fsck) underRepair() string {
	if why := f.cfg.Repair.Obstacle(); why != "" {
		return "repair is stalled: " + why + "; nothing is lost"
	}
	return "it is being repaired; nothing is lost"
}

// waitsForSpace reports whether every chunkserver that a repair could write to is too full.
func (f *fsck) waitsForSpace(c state.Chunk, p health.RepairPlan) bool {
	nodes := f.cfg.Nodes
	short := slices.DeleteFunc(nodes.ShortOf(f.cfg.Repair.Length(f.tree, c)), func(node proto.NodeID) bool {
		needsLittle := nodes.Roomy(node) && nodes.Holds(node, c).Version != 0
		return needsLittle || slices.Contains(p.Keep, node)
	})
	if len(p.Resync) > 0 {
		return len(health.Without(p.Resync, short...)) == 0
	}
	return len(p.Sources) > 0 && len(short) > 0 && nodes.OthersFor(registry.ReplicaRule(c.Policy), slices.Concat(p.Keep, short)) == 0
}

// addLost describes what remains of a chunk without a good replica.
func (f *fsck) addLost(h health.Chain) {
	c := h.Chunk
	var have []string
	var down, newer, offline, remains bool
	for _, member := range h.Members {
		var what string
		switch held := member.Holds; {
		case !member.Alive:
			what, down = fmt.Sprintf("(%s) is down", f.cfg.Nodes.LastAddress(member.Node)), true
		case held.Version == 0 && !member.Known:
			what = "has not reported"
		case held.Version == 0:
			what = "has none"
		case held.Version > c.Version:
			what, newer = fmt.Sprintf("has version %d, newer than the master's %d%s", held.Version, c.Version, condition(held)), true
		case held.Offline():
			what, offline = "has it on a dead or hung disk", true
		default:
			what, remains = fmt.Sprintf("has version %d of %d%s", held.Version, c.Version, condition(held)), true
		}
		have = append(have, fmt.Sprintf("chunkserver %d %s", member.Node, what))
	}
	// Deleting the file deletes its other chunks, and the master does not know of all replicas that may exist.
	const keep = ": keep the file and " + seeSalvaging
	name := fmt.Sprintf("chunk-%v", f.cluster.Cluster.ChunkUUID(c.ID))
	var remedy string
	switch {
	case newer:
		remedy = "the master's directory is an older copy that lacks a later repair or write; the data is in the files " + name + " on those chunkservers" + keep
	case down && f.tree.LastRestore().Epoch != 0:
		remedy = "bring back a chunkserver that is down; it has the chunk unless that was deleted or moved after the backup"
	case down:
		remedy = "bring back a chunkserver that is down; then nothing is lost"
	case offline:
		remedy = "bring that disk back, and do not erase it; the data is in its file " + name + keep
	case remains:
		remedy = "the remaining data is in the files " + name + " on those chunkservers" + keep
	case f.tree.LastRestore().Epoch != 0:
		remedy = "the master was restored, and the chunk may have been deleted after the backup; look for " +
			name + " on all chunkservers, also in quarantine/" + keep
	default:
		remedy = "bring its disks back, or look for " + name + " on all chunkservers" + keep
	}
	_, withheld := h.Withheld()
	if withheld {
		remedy += "; or put back the newest disks that you have, and give up what they lack with 'distrifs fsck --accept'"
	}
	f.addFinding(c, &pb.FsckFinding{
		Kind: pb.FsckKind_FSCK_LOST, Detail: "no replica is good: " + strings.Join(have, ", "), Remedy: remedy, BeyondAccept: !withheld,
	})
}

func condition(r registry.Replica) string {
	switch {
	case r.Corrupt || r.Accused:
		return ", corrupt"
	case r.Unverified:
		return ", unverified: only another replica can show that its disk has not gone back to an image"
	case r.Unfenced:
		return ", unfenced: it missed a snapshot during a write"
	case r.IsCopy():
		return ", from an old copy of its disk"
	case r.Torn:
		return ", torn: it was being written when its chunkserver died, and fails its checksums"
	case r.Unclean:
		return ", unclean: it was being written when its chunkserver died"
	}
	return ""
}

const maxStrays = 1 << 16 // examined in one run

// checkStrays reports the replicas that the master will never delete. It returns the surplus ones,
// which should disappear soon.
func (f *fsck) checkStrays() (surplus []registry.Stray) {
	var strays []registry.Stray
	neverIssued := map[proto.ChunkID]bool{}
	f.cfg.Store.Read(func(st *state.State) {
		strays = f.cfg.Nodes.Strays(maxStrays, func(s registry.Stray) bool {
			c, live := st.Chunk(s.Chunk)
			neverIssued[s.Chunk] = st.Fate(s.Chunk) == state.NeverIssued
			// checkChunks covers the members of a chain.
			return s.Alive && (!live || s.Replica.Version > c.Version || c.Committed && !slices.Contains(c.Chain, s.Node))
		})
	})
	for _, s := range strays {
		switch c, live := f.cfg.Store.Chunk(s.Chunk); {
		case live && s.Replica.Version > c.Version:
			f.add(c, pb.FsckKind_FSCK_STALE, fmt.Sprintf("%s, newer than the master's %d", describe(s), c.Version),
				"it is kept: the master's directory may be an older copy")
		case !live && neverIssued[s.Chunk]:
			f.add(state.Chunk{ID: s.Chunk}, pb.FsckKind_FSCK_ORPHANED, describe(s)+" of a chunk that this master never issued",
				"it is kept: it may hold data that an earlier master knew of")
		case s.Replica.Failing: // it cannot be deleted, and the status shows the disk
		case live && f.inUse(c):
		default:
			surplus = append(surplus, s)
		}
	}
	return surplus
}

func describe(s registry.Stray) string {
	return fmt.Sprintf("chunkserver %d has version %d", s.Node, s.Replica.Version)
}

// inUse reports whether the surplus replicas of a chunk may have to stay a little longer.
func (f *fsck) inUse(c state.Chunk) bool {
	return f.cfg.Repair.Active(cmp.Or(c.ShardOf, c.ID)) || f.cfg.Nodes.Recent(c.ID)
}

// checkSurplus reports the surplus replicas on chunkservers that have deleted none of theirs since
// checkStrays.
func (f *fsck) checkSurplus(surplus []registry.Stray) {
	gone := func(s registry.Stray) bool { return f.cfg.Nodes.Holds(s.Node, state.Chunk{ID: s.Chunk}).Version == 0 }
	deleting := map[proto.NodeID]bool{}
	for _, s := range surplus {
		deleting[s.Node] = deleting[s.Node] || gone(s)
	}
	for _, s := range surplus {
		switch c, live := f.cfg.Store.Chunk(s.Chunk); {
		case deleting[s.Node] || gone(s):
		case !live:
			f.add(state.Chunk{ID: s.Chunk}, pb.FsckKind_FSCK_ORPHANED, describe(s)+" of a chunk of a deleted file",
				"it is being removed; nothing is lost")
		case !f.inUse(c) && !slices.Contains(c.Chain, s.Node):
			detail := fmt.Sprintf("%s, but the chunk is at version %d on chunkservers %v", describe(s), c.Version, c.Chain)
			f.add(c, pb.FsckKind_FSCK_STALE, detail, f.removeSurplus(c, s))
		}
	}
}

// removeSurplus deletes a surplus replica if repair was requested, and returns the remedy.
func (f *fsck) removeSurplus(c state.Chunk, s registry.Stray) string {
	switch {
	case !health.Superseded(s.Replica, c, f.cfg.Nodes.Complete(c)):
		return "it is kept until the chunk has all its replicas"
	case f.repair && f.cfg.Collector.DeleteSurplus(f.ctx, s):
		f.summary.Healed++
		return "removed; nothing is lost"
	}
	return "its chunkserver has not removed it, and the master keeps retrying; nothing is lost"
}
