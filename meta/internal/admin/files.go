package admin

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/meta/internal/paths"
	"github.com/distrifs/distrifs/meta/internal/repair"
	"github.com/distrifs/distrifs/meta/internal/slots"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	opFind = "find the files of"

	chunksPerEntry = 256       // in one FoundFile
	replyBytes     = 256 << 10 // a message is sent when it has grown beyond this
)

// finder is one run of FindFiles.
type finder struct {
	*Service
	ctx      context.Context
	topology *registry.Topology
	out      func(*pb.FindFilesReply) error
	reply    *pb.FindFilesReply
	bytes    int  // in reply
	lost     bool // it selects the lost chunks
}

// FindFiles sends the files that a request selects, with the places of their chunks. It walks the
// live state in batches, and needs a few bits of memory for each chunk.
func (s *Service) FindFiles(ctx context.Context, req *pb.FindFilesRequest, send func(*pb.FindFilesReply) error) (err error) {
	f := &finder{Service: s, ctx: ctx, topology: s.cfg.Nodes.Topology(), out: send, reply: &pb.FindFilesReply{Provisional: s.cfg.InSafeMode()}}
	switch by := req.Selection.(type) {
	case *pb.FindFilesRequest_Below:
		err = f.below(by.Below)
	case *pb.FindFilesRequest_Lost:
		f.lost = true
		err = f.inState(stateLost)
	case *pb.FindFilesRequest_Degraded:
		err = f.inState(stateDegraded)
	case *pb.FindFilesRequest_Node:
		err = f.onNode(proto.NodeID(by.Node), req.Disk)
	case *pb.FindFilesRequest_Inode:
		err = f.ofInode(proto.InodeID(by.Inode))
	case *pb.FindFilesRequest_Chunk:
		err = f.ofChunk(proto.ChunkID(by.Chunk), req.ChunkUuid)
	default:
		err = proto.E(proto.Invalid, "find files", "", "the request selects nothing")
	}
	if ctx.Err() != nil { // the list is incomplete
		return wire.Stopping("find files")
	}
	if err != nil {
		return err
	}
	return send(f.reply)
}

func isCommitted(_ *state.State, c state.Chunk) bool { return c.Committed }

func (f *finder) below(top *pb.Subtree) error {
	root := proto.InodeID(top.GetInode())
	if f.cfg.Store.Attr(root).Inode == 0 {
		return proto.E(proto.NotFound, opFind, fmt.Sprintf("%.300q", top.GetPath()), "")
	}
	files := paths.Query{Chunk: isCommitted, Entry: func(_ *state.State, _ proto.InodeID, fileType uint32) paths.Choice {
		if fileType == posix.TypeRegular {
			return paths.Take
		}
		return paths.Skip
	}}
	_, err := f.sendAll(paths.Tree(f.ctx, f.cfg.Store, root, string(top.Path), files))
	return err
}

func (f *finder) inState(wanted string) error {
	match := func(st *state.State, c state.Chunk) bool { return f.stateOf(st, c) == wanted }
	return f.withChunks(f.scan(match), match)
}

func (f *finder) onNode(node proto.NodeID, disk string) error {
	if !f.knowsNode(node) {
		return proto.E(proto.NotFound, opFind, fmt.Sprintf("chunkserver %d", node), noSuchNode)
	}
	match := func(_ *state.State, c state.Chunk) bool {
		return c.Committed && (slices.Contains(c.Chain, node) || c.Coded() && slices.Contains(c.Coding.Nodes(), node))
	}
	if disk == "" {
		return f.withChunks(f.scan(match), match)
	}
	if _, err := f.findDisk(opFind, node, disk); err != nil {
		return err
	}
	var selected slots.Set
	err := f.cfg.Commands.ListDisk(f.ctx, node, disk, func(id proto.ChunkID) {
		if c, live := f.cfg.Store.Chunk(id); live {
			selected.Put(cmp.Or(c.ShardOf, c.ID).Slot(), true)
		}
	})
	if err != nil {
		return diskError(opFind, node, disk, err)
	}
	return f.withChunks(selected, match)
}

func (f *finder) ofChunk(id proto.ChunkID, name []byte) error {
	subject, own := fmt.Sprint("chunk ", id), f.cluster.Cluster.ChunkUUID(id)
	c, live := f.cfg.Store.Chunk(id)
	switch {
	case len(name) > 0 && !bytes.Equal(name, own[:]):
		return proto.E(proto.NotFound, opFind, subject, "it belongs to another cluster")
	case !live && f.cfg.Store.Fate(id) == state.Freed:
		return proto.E(proto.NotFound, opFind, subject, "it has been deleted")
	case !live:
		return proto.E(proto.NotFound, opFind, subject, "this cluster has never had such a chunk")
	}
	var selected slots.Set
	whole := cmp.Or(c.ShardOf, c.ID)
	selected.Put(whole.Slot(), true)
	return f.withChunks(selected, func(_ *state.State, c state.Chunk) bool { return c.ID == whole })
}

// ofInode sends every live name of an inode. If it has none, it sends those in the trash, or else
// those in the newest snapshot that has it.
func (f *finder) ofInode(ino proto.InodeID) error {
	only := func(wanted proto.InodeID) paths.Query {
		return paths.Query{Chunk: isCommitted, Entry: func(_ *state.State, other proto.InodeID, _ uint32) paths.Choice {
			if other == wanted {
				return paths.Take
			}
			return paths.Skip
		}}
	}
	attr, found := f.cfg.Store.Attr(ino), false
	var err error
	if !ino.InSnapshot() && attr.Nlink > 0 {
		found, err = f.sendAll(paths.Tree(f.ctx, f.cfg.Store, proto.RootInode, "/", only(ino)))
	} else if !ino.InSnapshot() {
		found, err = f.sendAll(paths.Trash(f.ctx, f.cfg.Store, only(ino)))
	}
	if kept := f.inSnapshot(ino); !found && kept != 0 {
		found, err = f.sendAll(paths.OfSnapshot(f.ctx, f.cfg.Store, kept.Snapshot(), only(kept)))
	}
	switch {
	case found:
		return err
	case attr.Inode == 0:
		return proto.E(proto.NotFound, opFind, wire.InodeName(ino), "no file, snapshot or trash entry has this number")
	}
	_, err = f.sendAll(paths.Tree(f.ctx, f.cfg.Store, ino, "", only(ino))) // it is only open
	return err
}

// inSnapshot returns the id of an inode in the newest snapshot that has it, or 0.
func (f *finder) inSnapshot(ino proto.InodeID) (kept proto.InodeID) {
	if ino.InSnapshot() {
		return ino
	}
	f.cfg.Store.Read(func(st *state.State) {
		for _, s := range slices.Backward(st.Snapshots()) {
			if attr, kind := st.Attr(proto.SnapshotInode(ino, s.ID)); kind == proto.OK && attr.LiveGeneration == ino.Generation() {
				kept = attr.Inode
				return
			}
		}
	})
	return kept
}

// scan returns the chunks that match. Shards count as their chunk.
func (f *finder) scan(match func(*state.State, state.Chunk) bool) (selected slots.Set) {
	f.cfg.Store.EachChunk(f.ctx, func(st *state.State, c state.Chunk) bool {
		if !c.IsShard() && match(st, c) {
			selected.Put(c.ID.Slot(), true)
		}
		return true
	})
	return selected
}

// withChunks sends the files that have a selected chunk which still matches.
func (f *finder) withChunks(selected slots.Set, match func(*state.State, state.Chunk) bool) error {
	if selected.Len() == 0 {
		return nil
	}
	var live, named slots.Set
	twins := newTwins()
	wanted := func(st *state.State, c state.Chunk) bool { return selected.Has(c.ID.Slot()) && match(st, c) }
	send := func(matches iter.Seq[paths.Match]) error {
		for m := range matches {
			for _, c := range m.Chunks {
				if named.Put(c.ID.Slot(), true); m.KeptBy == "" {
					live.Put(c.ID.Slot(), true)
				}
				if f.lost {
					f.cfg.Store.Read(func(st *state.State) { twins.add(st, c) })
				}
			}
			if err := f.send(m); err != nil {
				return err
			}
		}
		return nil
	}
	err := send(paths.Tree(f.ctx, f.cfg.Store, proto.RootInode, "/", paths.Query{Chunk: wanted}))
	if err == nil {
		err = send(paths.Trash(f.ctx, f.cfg.Store, paths.Query{Chunk: wanted}))
	}
	if err == nil && live.Len() < selected.Len() {
		err = send(paths.Snapshots(f.ctx, f.cfg.Store, func(st *state.State, c state.Chunk) bool { return !live.Has(c.ID.Slot()) && wanted(st, c) }))
	}
	if err == nil {
		_, err = f.sendAll(twins.all(f.ctx, f.cfg.Store))
	}
	for slot := range selected.All() {
		if named.Has(slot) {
			continue
		}
		if err != nil || f.ctx.Err() != nil {
			break
		}
		var m paths.Match
		f.cfg.Store.Read(func(st *state.State) {
			st.EachChunk(slot, func(c state.Chunk) bool {
				if c.ID.Slot() == slot && !c.IsShard() && match(st, c) {
					m = paths.Match{Inode: c.Inode, Chunks: []state.Chunk{c}}
				}
				return false
			})
		})
		if m.Chunks != nil {
			err = f.send(m)
		}
	}
	return err
}

func (f *finder) sendAll(matches iter.Seq[paths.Match]) (found bool, err error) {
	for m := range matches {
		if found, err = true, f.send(m); err != nil {
			break
		}
	}
	return found, err
}

func (f *finder) send(m paths.Match) error {
	for first := true; first || len(m.Chunks) > 0; first = false {
		file, count := &pb.FoundFile{Path: []byte(m.Path), Inode: uint64(m.Inode), KeptBy: m.KeptBy}, min(len(m.Chunks), chunksPerEntry)
		f.cfg.Store.Read(func(st *state.State) {
			if attr, kind := st.Attr(m.Inode); kind == proto.OK {
				file.Size = attr.Size
			} else if m.KeptBy == paths.InTrash {
				file.Size = st.FileSize(m.Inode)
			}
			for _, seen := range m.Chunks[:count] {
				if c, live := st.Chunk(seen.ID); live { // the registry knows only the present chain
					c.Changed = seen.Changed
					file.Chunks = append(file.Chunks, f.describe(st, c, seen.Index))
				}
			}
		})
		m.Chunks, f.reply.Files = m.Chunks[count:], append(f.reply.Files, file)
		if f.bytes += protobuf.Size(file); f.bytes > replyBytes {
			if err := f.out(f.reply); err != nil {
				return err
			}
			f.reply, f.bytes = &pb.FindFilesReply{}, 0
		}
	}
	return nil
}

const stateLost, stateDegraded = "lost", "degraded"

// stateOf agrees with the counts of missing and under-replicated chunks in the status.
func (f *finder) stateOf(st *state.State, c state.Chunk) string {
	if !c.Committed {
		return "uncommitted"
	}
	switch f.cfg.Repair.Judge(f.topology, st, c, f.cfg.Nodes.Good(c)) {
	case repair.Missing:
		return stateLost
	case repair.Degraded, repair.Short:
		return stateDegraded
	}
	return "ok"
}

func (f *finder) describe(st *state.State, c state.Chunk, index uint64) *pb.FoundChunk {
	found := &pb.FoundChunk{Index: index, Chunk: uint64(c.ID), Version: uint64(c.Version), State: f.stateOf(st, c), Tier: c.Tier.String()}
	add := func(m registry.Member, id proto.ChunkID, good bool) {
		found.Copies = append(found.Copies, &pb.FoundCopy{Node: uint32(m.Node), Address: m.Address, State: copyState(m, good), Chunk: uint64(id)})
	}
	if !c.Coded() {
		for _, m := range f.cfg.Nodes.Members(c) {
			add(m, c.ID, m.Good(c.Version))
		}
		return found
	}
	h := f.cfg.Chains.Shards(c)
	found.DataShards = uint32(c.Coding.Data)
	for i, m := range h.Members {
		add(m, c.Coding.Shards[i].ID, h.Good(i))
	}
	return found
}

func copyState(m registry.Member, good bool) string {
	switch held := m.Holds; {
	case m.Unreachable > 0 && !m.Known:
		return "unreported"
	case !m.Alive || m.Unreachable > 0:
		return "down"
	case held.Version == 0 && (m.Presumed || !m.Known):
		return "unreported"
	case held.Version == 0:
		return "missing"
	case (held.Corrupt || held.Accused) && !held.Offline():
		return "corrupt"
	case held.Failing:
		return "failing"
	case !good:
		return "stale"
	case m.Leaving:
		return "leaving"
	}
	return "ok"
}
