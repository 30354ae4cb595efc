package meta

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Fsck checks the tree against the chunk table, and the table against what all
// chunkservers have reported. The tree is that of a snapshot, which is written as a
// checkpoint and loaded again: so every reference in it is checked as at a start, and
// the master serves meanwhile. It takes as much memory as the state once more.
//
// What the master does by itself is no fault while it is done: files are deleted and chunks move all the
// time, and what they leave behind is removed some seconds later.
//
// With repair it heals what nothing is lost by: replicas that no chunk needs, and that were not removed, are
// removed from where their chunk has all it should, and the repair of others begins at once. Of
// what else there is it says what could be done, and what that would lose; it does
// none of it.

type fsckStream = grpc.ServerStreamingServer[pb.FsckFinding]

// Fsck sends what is wrong, ordered by path, and then a summary.
func (m *Master) Fsck(req *pb.FsckRequest, stream fsckStream) error {
	if m.inSafeMode() {
		return proto.E(proto.Unavailable, "fsck", "", "too few chunkservers have reported since the master's start; try again in a minute")
	}
	f := &fsck{Master: m, stream: stream, repair: req.Repair, problems: map[proto.ChunkID][]*pb.FsckFinding{}, summary: &pb.FsckSummary{}}
	var err error
	if f.tree, err = m.reloaded(); err != nil {
		return errors.Join(f.send(&pb.FsckFinding{Kind: pb.FsckKind_FSCK_DAMAGED, Detail: fmt.Sprintf("the metadata contradict themselves: %v", err),
			Remedy: "keep the folder of the master as it is and start from the last checkpoint that loads"}), f.end())
	}
	f.chunks()
	surplus, orphans := f.strays(), f.orphans(f.tree)
	if len(surplus)+len(orphans) > 0 {
		select {
		case <-time.After(soonGone):
		case <-stream.Context().Done():
			return stream.Context().Err()
		}
	}
	f.lingering(surplus)
	if err := f.walk(); err != nil {
		return err
	}
	if err := f.nameless(); err != nil {
		return err
	}
	if err := f.unreaped(orphans); err != nil {
		return err
	}
	m.wakeRepair()
	return f.end()
}

// reloaded gives a copy of the state that has passed all checks of a start.
func (m *Master) reloaded() (*state.State, error) {
	snapshot, err := m.store.Snapshot()
	if err != nil {
		return nil, err
	}
	r, w := io.Pipe()
	go func() {
		_, err := snapshot.WriteTo(w)
		snapshot.Release()
		_ = w.CloseWithError(err) // never fails
	}()
	loaded, err := state.Load(r)
	return loaded, errors.Join(err, r.Close())
}

// fsck is one run.
type fsck struct {
	*Master
	stream   fsckStream
	tree     *state.State
	repair   bool
	problems map[proto.ChunkID][]*pb.FsckFinding // without path and index
	summary  *pb.FsckSummary
}

func (f *fsck) send(finding *pb.FsckFinding) error {
	switch finding.Kind {
	case pb.FsckKind_FSCK_LOST:
		f.summary.Lost++
	case pb.FsckKind_FSCK_UNDER_REPLICATED:
		f.summary.UnderReplicated++
	case pb.FsckKind_FSCK_STALE:
		f.summary.Stale++
	case pb.FsckKind_FSCK_ORPHANED:
		f.summary.Orphaned++
	case pb.FsckKind_FSCK_MISPLACED:
		f.summary.Misplaced++
	}
	return f.stream.Send(finding)
}

func (f *fsck) end() error { return f.stream.Send(&pb.FsckFinding{Summary: f.summary}) }

func (f *fsck) note(c state.Chunk, kind pb.FsckKind, detail, remedy string) {
	f.problems[c.ID] = append(f.problems[c.ID], &pb.FsckFinding{Inode: uint64(c.Inode), Chunk: uint64(c.ID), Kind: kind, Detail: detail, Remedy: remedy})
}

// chunks looks at every committed chunk of the tree that still is as it was.
func (f *fsck) chunks() {
	topology := f.nodes.Topology()
	f.tree.EachChunk(1, func(c state.Chunk) bool {
		now, ok := f.store.Chunk(c.ID)
		if !ok || !c.Committed || f.stream.Context().Err() != nil {
			return f.stream.Context().Err() == nil
		}
		f.summary.Chunks++
		if f.nodes.Good(now) < int(f.cluster.Replicas) {
			f.lacking(c.ID)
		} else if f.misplaced(topology, now) {
			f.noteMisplaced(topology, now)
		}
		return true
	})
}

func (f *fsck) noteMisplaced(t *registry.Topology, c state.Chunk) {
	var addresses []string
	for _, member := range f.members(c) {
		if member.Good(c.Version) {
			addresses = append(addresses, member.Address)
		}
	}
	remedy := "it cannot move to another host now: bring one back, add space there, or decommission chunkservers that are gone; nothing is lost"
	if f.repairs.working(c.ID) || f.planRelocation(t, c, lengthOf(f.tree, c, f.cluster.ChunkSize)).needed() {
		remedy = "it is being moved to another host; nothing is lost"
	}
	f.note(c, pb.FsckKind_FSCK_MISPLACED, fmt.Sprintf("replicas share a host (%s)", strings.Join(addresses, ", ")), remedy)
}

// lacking looks again at a chunk that seemed to have too few good replicas, so that nobody changes its chain
// meanwhile. If somebody is at it, it is about to have what it needs.
func (f *fsck) lacking(id proto.ChunkID) {
	done, free := f.work.try(id)
	if free {
		defer done()
	}
	c, ok := f.store.Chunk(id)
	good := f.nodes.Good(c)
	survives := good > 0 || f.survives(c)
	switch {
	case !ok || good >= int(f.cluster.Replicas) || survives && (!free || f.repairs.working(id)):
	case f.plan(c).renew:
		holders := slices.DeleteFunc(f.members(c), func(m registry.Member) bool { return !m.Good(c.Version) })
		detail := fmt.Sprintf("%d of %d replicas have every acknowledged byte, and may differ where a write failed", len(holders), f.cluster.Replicas)
		f.note(c, pb.FsckKind_FSCK_UNDER_REPLICATED, detail, f.repairRemedy(c))
	case good > 0:
		f.note(c, pb.FsckKind_FSCK_UNDER_REPLICATED, fmt.Sprintf("%d of %d replicas are good", good, f.cluster.Replicas), f.repairRemedy(c))
	case survives:
		f.note(c, pb.FsckKind_FSCK_UNDER_REPLICATED, "its chain was changed, and no replica has confirmed that yet", f.repairRemedy(c))
	default:
		detail, remedy := f.lost(c)
		f.note(c, pb.FsckKind_FSCK_LOST, detail, remedy)
	}
}

// survives tells whether a chunk without a good replica has one that becomes good.
func (f *fsck) survives(c state.Chunk) bool {
	members := f.members(c)
	standings := judge(c, members, f.giveUp())
	return slices.Contains(standings, behind) || lastResort(c, members, standings) >= 0
}

func (f *fsck) repairRemedy(c state.Chunk) string {
	if slices.ContainsFunc(f.members(c), func(m registry.Member) bool { return m.Holds.Version > c.Version }) {
		return "repair does not overwrite the newer replicas, which may hold later writes: " +
			`see "Salvaging a file" in docs/OPERATIONS.md`
	}
	p := f.plan(c)
	if f.waitsForSpace(c, p) {
		return "no chunkserver has space to repair it: delete files or add chunkservers; nothing is lost"
	}
	if p.needed() {
		return "it is being repaired; nothing is lost"
	}
	return "add chunkservers, or bring back those that are away; nothing is lost"
}

// waitsForSpace reports whether every chunkserver that a repair could write to is too full.
func (f *fsck) waitsForSpace(c state.Chunk, p repairPlan) bool {
	short := slices.DeleteFunc(f.nodes.ShortOf(lengthOf(f.tree, c, f.cluster.ChunkSize)), func(node proto.NodeID) bool {
		needsLittle := f.nodes.Roomy(node) && f.nodes.Holds(node, c).Version != 0
		return needsLittle || slices.Contains(p.keep, node)
	})
	if len(p.forward) > 0 {
		return !slices.ContainsFunc(p.forward, func(node proto.NodeID) bool { return !slices.Contains(short, node) })
	}
	return len(p.sources) > 0 && len(short) > 0 && f.nodes.Others(slices.Concat(p.keep, short)) == 0
}

// lost tells what there is of a chunk without a good replica, and what each choice
// would lose.
func (f *fsck) lost(c state.Chunk) (detail, remedy string) {
	var have []string
	var away, newer, remains bool
	for _, member := range f.members(c) {
		held := member.Holds
		switch {
		case !member.Alive:
			have = append(have, fmt.Sprintf("chunkserver %d (%s) is away", member.Node, f.nodes.LastAddress(member.Node)))
			away = true
		case held.Version == 0:
			have = append(have, fmt.Sprintf("chunkserver %d has none", member.Node))
		case held.Version > c.Version:
			have = append(have, fmt.Sprintf("chunkserver %d has version %d, newer than the table's %d%s", member.Node, held.Version, c.Version, conditionOf(held)))
			newer = true
		default:
			have = append(have, fmt.Sprintf("chunkserver %d has version %d of %d%s", member.Node, held.Version, c.Version, conditionOf(held)))
			remains = true
		}
	}
	// Deleting the file deletes the replicas, and the master does not know of all that may exist.
	const keep = `: keep the file and see "Salvaging a file" in docs/OPERATIONS.md`
	name := f.cluster.Cluster.ChunkUUID(c.ID)
	switch {
	case newer:
		remedy = fmt.Sprintf("the master's directory is an older copy that lacks a later repair or write; the data is in the files chunk-%v there"+keep, name)
	case away:
		remedy = "bring a chunkserver back that is away: that loses nothing"
	case remains:
		remedy = fmt.Sprintf("what is left stands as it is in the files chunk-%v of the data folders there"+keep, name)
	case f.freshness.AcceptedStale():
		remedy = fmt.Sprintf("the master's directory is an older copy, and the chunk may have been moved or deleted since; look for chunk-%v on all chunkservers, also in quarantine/"+keep, name)
	default:
		remedy = fmt.Sprintf("bring its disks back, or look for chunk-%v on all chunkservers"+keep, name)
	}
	return "no replica is good: " + strings.Join(have, ", "), remedy
}

func conditionOf(r registry.Replica) string {
	switch {
	case r.Corrupt || r.Accused:
		return ", corrupt"
	case r.Unclean:
		return ", unclean: it was being written when its chunkserver died"
	default:
		return ""
	}
}

// maxStraysSeen bounds how many replicas are listed that do not belong where they are.
const maxStraysSeen = 1 << 16

// strays looks at replicas that are not what the table says. It gives those that nobody needs
// and that ought to be gone soon.
func (f *fsck) strays() (surplus []registry.Stray) {
	var list []registry.Stray
	fates := map[proto.ChunkID]state.Fate{}
	f.store.Read(func(st *state.State) {
		list = f.nodes.Strays(maxStraysSeen, func(s registry.Stray) bool {
			c, ok := st.Chunk(s.Chunk)
			fates[s.Chunk] = st.Fate(s.Chunk)
			member := ok && slices.Contains(c.Chain, s.Node) // what it lacks, its chunk lacks
			return s.Alive && (!ok || s.Replica.Version > c.Version || c.Committed && !member)
		})
	})
	for _, s := range list {
		c, ok := f.store.Chunk(s.Chunk)
		switch {
		case ok && s.Replica.Version > c.Version: // L1
			f.note(c, pb.FsckKind_FSCK_STALE, fmt.Sprintf("%s, newer than the table's %d", whatIs(s), c.Version), "it is left alone: the master's folder may be an old copy")
		case !ok && fates[s.Chunk] == state.NeverIssued:
			f.note(state.Chunk{ID: s.Chunk}, pb.FsckKind_FSCK_ORPHANED, whatIs(s)+" of a chunk that this master never issued", "it is left alone: removing it may lose what an earlier master knew of")
		case s.Replica.Failing: // nothing can be removed there, and status tells of the disk
		case ok && f.inMotion(c):
		default:
			surplus = append(surplus, s)
		}
	}
	return surplus
}

func whatIs(s registry.Stray) string {
	return fmt.Sprintf("chunkserver %d has version %d", s.Node, s.Replica.Version)
}

// inMotion tells whether what a chunk leaves behind may have to stay for some seconds more.
func (f *fsck) inMotion(c state.Chunk) bool { return f.repairs.working(c.ID) || f.nodes.Recent(c.ID) }

// soonGone is the time in which some of what nobody needs is gone from master and chunkservers.
const soonGone = 3 * time.Second

// lingering notes surplus replicas that are still there after soonGone. There may be many: where others of the
// same chunkserver have gone meanwhile, it will be their turn.
func (f *fsck) lingering(surplus []registry.Stray) {
	gone := func(s registry.Stray) bool { return f.nodes.Holds(s.Node, state.Chunk{ID: s.Chunk}).Version == 0 }
	removes := map[proto.NodeID]bool{}
	for _, s := range surplus {
		removes[s.Node] = removes[s.Node] || gone(s)
	}
	for _, s := range surplus {
		c, ok := f.store.Chunk(s.Chunk)
		switch {
		case gone(s) || ok && (f.inMotion(c) || slices.Contains(c.Chain, s.Node)):
		case removes[s.Node]:
		case ok:
			f.note(c, pb.FsckKind_FSCK_STALE, fmt.Sprintf("%s, the table says %d on %v", whatIs(s), c.Version, c.Chain), f.removal(c, s))
		default:
			f.note(state.Chunk{ID: s.Chunk}, pb.FsckKind_FSCK_ORPHANED, whatIs(s)+" of a chunk of a deleted file", "it is being removed; nothing is lost")
		}
	}
}

// removal says what becomes of a replica that is of no use, and removes it with repair.
func (f *fsck) removal(c state.Chunk, s registry.Stray) string {
	switch {
	case f.nodes.Good(c) < int(f.cluster.Replicas):
		return "it is kept until the chunk has all its replicas"
	case f.repair && f.removeOneExtra(f.stream.Context(), s):
		f.summary.Healed++
		return "removed; nothing is lost"
	default:
		return "its chunkserver does not remove it, and is asked again and again; nothing is lost"
	}
}

// walk goes through the tree and sends what is wrong with the chunks of its files.
func (f *fsck) walk() error {
	type dir struct {
		inode proto.InodeID
		path  string
	}
	for stack := []dir{{proto.RootInode, ""}}; len(stack) > 0; {
		at := stack[len(stack)-1]
		stack = stack[:len(stack)-1]
		f.summary.Directories++
		var failed error
		kind := f.tree.ReadDir(at.inode, 0, func(e state.DirEntry) bool {
			path := at.path + "/" + string(e.Name)
			switch e.Type {
			case typeDirectory:
				stack = append(stack, dir{e.Inode, path})
			case typeRegular:
				f.summary.Files++
				failed = f.file(e.Inode, path)
			}
			return failed == nil
		})
		if failed == nil && kind != proto.OK {
			failed = f.send(&pb.FsckFinding{Path: cmp.Or(at.path, "/"), Inode: uint64(at.inode), Kind: pb.FsckKind_FSCK_DAMAGED, Detail: "the directory cannot be read: " + kind.Error()})
		}
		if failed != nil {
			return failed
		}
	}
	return nil
}

// The types of inodes, as in st_mode.
const (
	typeDirectory = 0o040000
	typeRegular   = 0o100000
)

func (f *fsck) file(ino proto.InodeID, path string) (failed error) {
	if len(f.problems) == 0 {
		return nil
	}
	f.tree.FileChunks(ino, 0, int(f.tree.Config().LastChunk()), func(c state.Chunk) bool {
		for _, finding := range f.problems[c.ID] {
			finding.Path, finding.Index, finding.Inode = path, c.Index, uint64(ino)
			if failed = f.send(finding); failed != nil {
				return false
			}
		}
		return true
	})
	return failed
}

// nameless sends what was found of chunks that no name leads to.
func (f *fsck) nameless() error {
	ids := make([]proto.ChunkID, 0, len(f.problems))
	for id, list := range f.problems {
		if list[0].Path == "" {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	for _, id := range ids {
		for _, finding := range f.problems[id] {
			if err := f.send(finding); err != nil {
				return err
			}
		}
	}
	return nil
}

// unreaped sends which of the orphans that there were are still there, if none of them has gone. Those
// that a mount has a lease on are waited for: it may have them open, and has been asked.
func (f *fsck) unreaped(orphans map[proto.InodeID]bool) error {
	var still map[proto.InodeID]bool
	f.store.Read(func(st *state.State) { still = f.orphans(st) })
	for ino := range orphans {
		if !still[ino] {
			return nil
		}
	}
	for _, ino := range f.leases.Recall(slices.Sorted(maps.Keys(orphans))) {
		if err := f.send(&pb.FsckFinding{Inode: uint64(ino), Kind: pb.FsckKind_FSCK_ORPHANED, Detail: "a file without a name that nobody has open", Remedy: "it is freed within seconds; nothing is lost"}); err != nil {
			return err
		}
	}
	return nil
}

// orphans gives the files without a name that nobody has open.
func (f *fsck) orphans(st *state.State) map[proto.InodeID]bool {
	orphans := map[proto.InodeID]bool{}
	st.EachOrphan(func(ino proto.InodeID) bool {
		if !f.sessions.IsOpen(ino) && !st.Reserved(ino) {
			orphans[ino] = true
		}
		return true
	})
	return orphans
}
