package state

import (
	"flag"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"path"
	"slices"
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
)

var snapshotSeeds = flag.Uint64("snapshot.seeds", 8, "how many histories TestSnapshotsNeverChange runs")

// picture is all that a reader can see of a tree, by path.
type picture map[string]pictured

type pictured struct {
	attr                            Attr // Inode is the file number; without what a snapshot does not keep
	parent                          uint32
	cookie                          uint64
	xattrs, target, blocks, content string
}

// copied is the model of a snapshot: the live tree as it was read when the snapshot was taken.
type copied struct {
	id     proto.SnapshotID
	volume uint32
	tree   picture
	chunks map[proto.ChunkID]bool
}

// photograph reads a tree, and notes for each committed chunk whether it is safe from writes.
func (f *fixture) photograph(dir proto.InodeID) (p picture, chunks map[proto.ChunkID]bool) {
	p, chunks = picture{}, map[proto.ChunkID]bool{}
	var visit func(at string, ino, parent proto.InodeID, cookie uint64)
	visit = func(at string, ino, parent proto.InodeID, cookie uint64) {
		n := pictured{attr: f.attr(ino), parent: parent.FileNumber(), cookie: cookie, blocks: string(f.BlockMap(ino))}
		n.attr.Inode, n.attr.Atime, n.attr.Change, n.attr.Volume, n.attr.Policy = proto.InodeID(ino.FileNumber()), Time{}, 0, 0, 0
		if n.attr.LiveGone = false; !ino.InSnapshot() {
			n.attr.Revived, n.attr.LiveGeneration = false, ino.Generation()
		}
		names, _ := f.ListXattr(ino, root)
		for _, name := range names {
			value, _ := f.GetXattr(ino, name, root)
			n.xattrs += fmt.Sprintf("%s=%x ", name, value)
		}
		target, _ := f.ReadLink(ino)
		n.target = string(target)
		f.FileChunks(ino, 0, math.MaxInt, func(c Chunk) bool {
			if c.Committed {
				n.content += fmt.Sprintf("%d:%v ", c.Index, c.ID)
				chunks[c.ID] = c.Shared() && !(c.Sealed && !ino.InSnapshot())
			}
			return true
		})
		p[at] = n
		var entries []DirEntry
		for after, more := uint64(0), n.attr.Mode&typeMask == typeDir; more; { // in pages of two
			more = false
			f.ReadDir(ino, after, func(e DirEntry) bool {
				e.Name = slices.Clone(e.Name)
				entries, after, more = append(entries, e), e.Cookie, true
				return len(entries)%2 != 0
			})
		}
		for _, e := range entries {
			up, kind := f.Parent(e.Inode)
			if f.lookup(ino, string(e.Name)) != e.Inode || f.attr(e.Inode).Mode&typeMask != e.Type || kind == proto.OK && up != ino {
				f.t.Fatalf("%s/%s: the entry, its lookup and its parent disagree", at, e.Name)
			}
			visit(path.Join(at, string(e.Name)), e.Inode, ino, e.Cookie)
		}
	}
	visit(".", dir, 0, 0)
	return p, chunks
}

// history applies random commands of every kind that can touch a snapshot. Many of them fail.
type history struct {
	*fixture
	r      *rand.Rand
	twin   *State // gets the same commands, but loads checkpoints at other times
	inodes []proto.InodeID
	copies []*copied // of the snapshots that are not deleted
}

func newHistory(t *testing.T, seed uint64) *history {
	h := &history{fixture: newSnapshotFixture(t), r: rand.New(rand.NewPCG(seed, 54)), inodes: []proto.InodeID{top}}
	h.twin = h.reloaded(h.State)
	h.State = h.reloaded(h.State)
	return h
}

func (h *history) reloaded(s *State) *State {
	s = reload(h.t, s)
	s.limits.snapshotBatch = 3
	return s
}

func (h *history) apply(c Command) Result {
	decoded, err := Decode(Record(c))
	if err != nil {
		h.t.Fatalf("%T: %v", c, err)
	}
	r, again := h.Apply(0, decoded), h.twin.Apply(0, c)
	if err := h.checkUsage(); err != nil {
		h.t.Fatalf("%T %+v: %v", c, c, err)
	}
	if r.Kind != again.Kind || r.Inode != again.Inode || len(r.Freed) != len(again.Freed) {
		h.t.Fatalf("%T %+v: %+v, but %+v after other checkpoints", c, c, r, again)
	}
	if r.Kind == proto.OK && r.Inode != 0 && !slices.Contains(h.inodes, r.Inode) {
		h.inodes = append(h.inodes, r.Inode)
	}
	return r
}

func (h *history) pick(kind uint32) (ino proto.InodeID) {
	for range 20 {
		ino = h.inodes[h.r.IntN(len(h.inodes))]
		if a, found := h.State.Attr(ino); found == proto.OK && (kind == 0 || a.Mode&typeMask == kind) && (a.Nlink > 0 || h.r.IntN(3) == 0) {
			break
		}
	}
	return ino
}

func (h *history) name() []byte { return []byte{'a' + byte(h.r.IntN(4))} }

func (h *history) chunk(file proto.InodeID) (c Chunk) {
	h.FileChunks(file, 0, 9, func(next Chunk) bool { c = next; return h.r.IntN(2) == 0 })
	return c
}

func (h *history) changeNames() {
	by, dir := h.header(root), h.pick(typeDir)
	switch h.r.IntN(16) {
	case 0, 1, 2, 3:
		c := &Make{Header: by, Parent: dir, Name: h.name(), Mode: []uint32{typeFile, typeFile, typeDir, typeDir, typeLink, typeChar}[h.r.IntN(6)] | 0o755}
		if c.Mode&typeMask == typeLink {
			c.Target = h.name()
		}
		h.apply(c)
	case 4:
		h.apply(&MakeUnnamed{Header: by, Parent: dir, Mode: 0o644})
	case 5:
		ino := h.apply(&Reserve{Header: by, Chains: [][]proto.NodeID{nil}}).Inodes[0]
		h.apply(&MakeReserved{Inode: ino, Make: Make{Header: by, Parent: dir, Name: h.name(), Mode: []uint32{typeFile, typeDir}[h.r.IntN(2)]}})
	case 6, 7:
		h.apply(&Link{Header: by, Inode: h.pick(typeFile), Parent: dir, Name: h.name()})
	case 8, 9, 10:
		name := h.name()
		a, _ := h.Lookup(dir, name, root)
		h.apply(&Unlink{Header: by, Parent: dir, Name: name, Dir: a.Mode&typeMask == typeDir})
	case 11, 12, 13:
		how := h.r.IntN(6)
		h.apply(&Rename{Header: by, Parent: dir, Name: h.name(), NewParent: h.pick(typeDir), NewName: h.name(), Exchange: how == 0, Whiteout: how == 1})
	case 14:
		h.apply(&Reap{Inodes: h.inodes[h.r.IntN(len(h.inodes)):]})
	case 15:
		if h.r.IntN(3) == 0 {
			h.apply(&MakeVolume{Directory: dir})
		}
	}
}

func (h *history) useTrash() {
	var entries []trashRecord
	for entry := range h.trash.entries(0, func(uint32) bool { return true }) {
		entries = append(entries, h.trash.record(entry))
	}
	if len(entries) == 0 || h.r.IntN(20) == 0 {
		h.apply(&SetTrash{TrashSetting: TrashSetting{Keep: time.Duration(h.r.IntN(2)) * time.Hour}})
		return
	}
	r := entries[h.r.IntN(len(entries))]
	if id := (TrashID{h.inodeID(r.slot), r.sequence}); h.r.IntN(4) == 0 {
		h.apply(&DropTrash{Entries: []TrashID{id}})
	} else if h.apply(&Untrash{Header: h.header(root), Entry: id, Parent: r.parent, Name: h.name(), Refill: true}).Kind != proto.OK {
		h.apply(&Untrash{Header: h.header(root), Entry: id, Parent: h.pick(typeDir), Name: h.name()})
	}
}

func (h *history) changeAttributes() {
	by, ino := h.header(root), h.pick(0)
	switch h.r.IntN(7) {
	case 0:
		h.apply(&SetAttr{Header: by, Inode: ino, Set: SetMode | SetUID, Mode: h.r.Uint32N(0o10000), UID: h.r.Uint32N(3)})
	case 1:
		h.apply(&SetAttr{Header: by, Inode: ino, Set: SetMtime, Mtime: Time{Sec: h.r.Int64()}})
	case 2:
		h.apply(&SetXattr{Header: by, Inode: ino, Name: append([]byte("user."), h.name()...), Value: h.name()})
	case 3:
		h.apply(&RemoveXattr{Header: by, Inode: ino, Name: append([]byte("user."), h.name()...)})
	case 4:
		name := []string{"system.posix_acl_access", "system.posix_acl_default"}[h.r.IntN(2)]
		h.apply(&SetXattr{Header: by, Inode: ino, Name: []byte(name), Value: aclForUser(h.r.Uint32N(3))})
	case 5:
		h.apply(&Access{Reads: []Read{{Inode: ino, At: by.Now}}})
	case 6:
		h.apply(&SetPolicy{Header: by, Inode: ino, Policy: proto.Policy{Replicas: 2 + uint8(h.r.IntN(2)), MinReplicas: 2}})
	}
}

func (h *history) changeData() {
	by, file, index := h.header(root), h.pick(typeFile), h.r.Uint64N(4)
	switch c := h.chunk(file); h.r.IntN(14) {
	case 0, 1, 2, 3: // a write, which may stop at any step
		assigned := h.apply(&AssignChunks{Header: by, Inode: file, First: index, Chains: [][]proto.NodeID{{1, 2, 3}}}).Chunks
		if len(assigned) > 0 && h.r.IntN(5) > 0 {
			h.apply(&TakeClone{Clone: assigned[0].ID})
			h.apply(&Commit{Header: by, Inode: file, Chunks: []proto.ChunkID{assigned[0].ID}, Size: index*testChunk + 1 + h.r.Uint64N(testChunk),
				Mtime: by.Now, Growing: h.r.IntN(8) == 0})
		}
	case 4:
		h.apply(&Commit{Header: by, Inode: file, Chunks: []proto.ChunkID{c.ID}, Mtime: by.Now})
	case 5:
		var clones []proto.ChunkID
		h.EachClone(file, 0, 9, func(_, clone Chunk) { clones = append(clones, clone.ID) })
		if h.r.IntN(2) == 0 && len(clones) > 0 {
			h.apply(&TakeClone{Clone: clones[0]})
		}
		h.apply(&DropAssigned{Inode: file, Chunks: append(clones, c.ID)})
	case 6:
		h.apply(&SetAttr{Header: by, Inode: file, Set: SetSize, Size: h.r.Uint64N(4 * testChunk)})
	case 7:
		h.apply(&Fallocate{Header: by, Inode: file, Offset: index * testChunk / 2, Length: testChunk})
	case 8:
		h.apply(&MarkReserving{Inode: file})
		h.apply(&Fallocate{Header: by, Inode: file, Size: index * testChunk, Allocated: blockset.Covering(0, index*testChunk+1)})
	case 9, 10:
		from := h.pick(typeFile)
		if len(h.copies) > 0 && h.r.IntN(2) == 0 {
			from = proto.SnapshotInode(from, h.copies[h.r.IntN(len(h.copies))].id)
		}
		a, _ := h.State.Attr(from)
		h.apply(&CopyChunks{Header: by, From: from, FromChange: a.Change, To: file, ToIndex: index, Count: 1, Size: index*testChunk + min(a.Size, testChunk)})
	case 11:
		h.apply(&Seal{Chunk: c.ID, Version: c.Version})
		if r := h.apply(&AssignShards{Chunk: c.ID, Version: c.Version, Layout: twoPlusOne, Nodes: []proto.NodeID{4, 2, 1}}); r.Kind == proto.OK {
			h.apply(&CommitShards{First: r.Chunks[0].Coding.Shards[0].ID, Length: 1, Checksums: make([]uint64, 3)})
		}
	case 12:
		r := h.apply(&Unseal{Inode: file, Index: c.Index, SetChain: SetChain{Chunk: c.ID, From: c.Version, To: c.Version + 1, Chain: []proto.NodeID{2, 3, 4}}})
		if r.Kind == proto.OK && slices.ContainsFunc(h.copies, func(s *copied) bool { return s.chunks[c.ID] }) {
			h.t.Fatalf("chunk %v of a snapshot was unsealed", c.ID)
		}
	case 13:
		h.apply(&SetChain{Chunk: c.ID, From: c.Version, To: c.Version + 1, Chain: []proto.NodeID{4, 1, 2}})
	}
}

func (h *history) takeSnapshot() {
	v, ok := h.VolumeOf(h.pick(typeDir))
	if !ok {
		return
	}
	for _, file := range h.GrowingIn(v.ID) {
		h.apply(&Commit{Header: h.header(root), Inode: file})
	}
	r := h.apply(&CreateSnapshot{Volume: v.ID, Name: fmt.Sprint(h.r.IntN(50)), Now: h.now})
	if r.Kind != proto.OK {
		return
	}
	s := &copied{id: r.Snapshot, volume: v.ID}
	s.tree, s.chunks = h.photograph(v.Root)
	for id, shared := range s.chunks {
		if !shared {
			h.t.Fatalf("chunk %v is writable after a snapshot", id)
		}
	}
	h.apply(&ReadySnapshot{ID: s.id})
	h.copies = append(h.copies, s)
}

func (h *history) deleteSnapshot() {
	i := h.r.IntN(len(h.copies))
	h.apply(&DeleteSnapshot{ID: h.copies[i].id})
	h.copies = slices.Delete(h.copies, i, i+1)
}

// freeSome runs one batch for some deleted snapshot, and reports whether there was any.
func (h *history) freeSome() bool {
	deleted := slices.DeleteFunc(slices.Clone(h.Snapshots()), func(s *SnapshotInfo) bool { return s.Phase < SnapshotDeleted })
	if len(deleted) > 0 {
		h.apply(&FreeSnapshot{ID: deleted[h.r.IntN(len(deleted))].ID})
	}
	return len(deleted) > 0
}

func (h *history) step() {
	switch n := h.r.IntN(100); {
	case n < 40:
		h.changeNames()
	case n < 44:
		h.useTrash()
	case n < 52:
		h.changeAttributes()
	case n < 77:
		h.changeData()
	case n < 82 && len(h.copies) < 5:
		h.takeSnapshot()
	case n < 84 && len(h.copies) > 0:
		h.deleteSnapshot()
	case n < 96:
		h.freeSome()
	case n < 97:
		h.State = h.reloaded(h.State)
	case n < 98:
		h.twin = h.reloaded(h.twin)
	case len(h.copies) > 0:
		h.checkDiff(h.copies[h.r.IntN(len(h.copies))], h.copies[h.r.IntN(len(h.copies))])
	}
}

// check compares every snapshot with its copy.
func (h *history) check() {
	for _, s := range h.copies {
		info, _ := h.SnapshotByID(s.id)
		tree, chunks := h.photograph(h.SnapshotRoot(info))
		for name, want := range s.tree {
			if tree[name] != want {
				h.t.Fatalf("snapshot %d, %s:\n%+v, but it was\n%+v", s.id, name, tree[name], want)
			}
		}
		if len(tree) != len(s.tree) || !maps.Equal(chunks, s.chunks) {
			h.t.Fatalf("snapshot %d has %d names and the chunks %v, but had %d and %v", s.id, len(tree), chunks, len(s.tree), s.chunks)
		}
		h.checkMoves(info)
		for id := range chunks {
			if c, _ := h.Chunk(id); !c.Shared() {
				h.t.Fatalf("chunk %v of snapshot %d is gone or writable: %+v", id, s.id, c)
			}
		}
	}
}

// checkMoves compares the index of the files' new directories with walks of both trees.
func (h *history) checkMoves(info *SnapshotInfo) {
	places := func(top proto.InodeID) map[uint32][]entryPlace {
		found := map[uint32][]entryPlace{}
		for dirs := []proto.InodeID{top}; len(dirs) > 0; dirs = dirs[1:] {
			h.ReadDir(dirs[0], 0, func(e DirEntry) bool {
				if e.Type == typeDir {
					dirs = append(dirs, e.Inode)
				} else {
					found[e.Inode.FileNumber()] = append(found[e.Inode.FileNumber()], entryPlace{dirs[0].FileNumber(), e.Cookie})
				}
				return true
			})
		}
		return found
	}
	live := places(top)
	for slot, old := range places(h.SnapshotRoot(info)) {
		var want []uint32
		if !slices.ContainsFunc(live[slot], func(at entryPlace) bool { return slices.Contains(old, at) }) {
			for _, at := range live[slot] {
				want = append(want, at.dir)
			}
		}
		slices.Sort(want)
		for _, s := range []*State{h.State, h.twin} {
			if v, _ := s.viewIn(info, slot); live[slot] != nil && !slices.Equal(slices.Sorted(slices.Values(v.newParents())), want) {
				h.t.Fatalf("snapshot %d: inode %d has moved to %v, not %v", info.ID, slot, want, v.newParents())
			}
		}
	}
}

// wantedDiff compares two copies.
func wantedDiff(from, to picture) (lines []string) {
	type name struct {
		parent uint32
		base   string
		inode  proto.InodeID
	}
	for kind, pair := range map[ChangeKind][2]picture{Removed: {from, to}, Added: {to, from}} {
		other, inodes := map[name]bool{}, map[proto.InodeID]pictured{}
		for at, n := range pair[1] {
			other[name{n.parent, path.Base(at), n.attr.Inode}], inodes[n.attr.Inode] = true, n
		}
		for at, n := range pair[0] {
			was, inBoth := inodes[n.attr.Inode]
			if at != "." && !other[name{n.parent, path.Base(at), n.attr.Inode}] {
				lines = append(lines, fmt.Sprint(kind, at, n.parent, inBoth, false, false))
			}
			data := n.attr.Mode&typeMask == typeFile && (was.attr.Size != n.attr.Size || was.content != n.content)
			if a, b := was.attr, n.attr; kind == Added && inBoth &&
				(data || was.xattrs != n.xattrs || a.Mode != b.Mode || a.UID != b.UID || a.GID != b.GID || a.Mtime != b.Mtime) {
				lines = append(lines, fmt.Sprint(Modified, at, n.parent, true, data, was.xattrs != n.xattrs))
			}
		}
	}
	return lines
}

// checkDiff also compares the second snapshot with the live tree, in both directions.
func (h *history) checkDiff(from, to *copied) {
	if from == to || from.volume != to.volume {
		from = &copied{}
	}
	v, _ := h.Volume(to.volume)
	live := &copied{id: LiveTree, volume: to.volume}
	live.tree, _ = h.photograph(v.Root)
	h.compareDiff(to, live, func() {})
	h.compareDiff(live, to, func() {})
	h.compareDiff(from, to, func() {
		if h.freeSome(); h.r.IntN(4) == 0 {
			h.changeNames()
		}
	})
}

// compareDiff lets the history go on between the steps of a diff.
func (h *history) compareDiff(from, to *copied, between func()) {
	var got []string
	d := Diff{From: from.id, To: to.id}
	for done, kind := false, proto.OK; !done; {
		done, kind = d.Step(h.State, to.volume, func(c Change) {
			got = append(got, fmt.Sprint(c.Kind, c.Path, c.Parent.FileNumber(), c.Old.Inode != 0 && c.New.Inode != 0, c.Data, c.Xattrs))
		})
		if kind != proto.OK {
			h.t.Fatalf("diff %+v: %v", d, kind)
		}
		between()
	}
	want := wantedDiff(from.tree, to.tree)
	slices.Sort(got)
	if slices.Sort(want); !slices.Equal(got, want) {
		h.t.Fatalf("diff from %d to %d:\n%q, want\n%q", from.id, to.id, got, want)
	}
}

// finish deletes the snapshots one by one. None may free less than it has promised.
func (h *history) finish() {
	for h.freeSome() {
	}
	for len(h.copies) > 0 {
		space := map[proto.SnapshotID]uint64{}
		for _, s := range h.copies {
			m := NewSnapshotSpace(s.id)
			for !m.Step(h.State) {
			}
			space[s.id] = m.Bytes
		}
		before := h.Stats().Chunks
		h.deleteSnapshot()
		for _, s := range h.copies {
			delete(space, s.id)
		}
		for h.freeSome() {
		}
		for id, bytes := range space {
			if freed := before - h.Stats().Chunks; bytes > freed*testChunk {
				h.t.Fatalf("snapshot %d promised %d bytes, and freed %d chunks", id, bytes, freed)
			}
		}
		h.check()
	}
	if stats := h.Stats(); stats.Versions != 0 || stats.FrozenCopies != 0 || len(h.laterNames) != 0 {
		h.t.Fatalf("without snapshots: %+v", stats)
	}
	if h.reloaded(h.State).Hash() != h.twin.Hash() {
		h.t.Fatal("the state depends on when checkpoints were loaded")
	}
}

func aclForUser(uid uint32) []byte {
	const nobody = math.MaxUint32
	p := put{2, 0, 0, 0}
	for _, e := range [][3]uint32{{0x01, 7, nobody}, {0x02, posix.Read, uid}, {0x04, 5, nobody}, {0x10, 5, nobody}, {0x20, 0, nobody}} {
		p = append(p, byte(e[0]), 0, byte(e[1]), 0, byte(e[2]), byte(e[2]>>8), byte(e[2]>>16), byte(e[2]>>24))
	}
	return p
}

// A load checks every reference, as fsck does.
func TestSnapshotsNeverChange(t *testing.T) {
	testsize.Exhaustive(t)
	for seed := range uint64(testsize.Seeds(t, 1, int(*snapshotSeeds))) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			h := newHistory(t, seed)
			for range 1000 {
				h.step()
				h.check()
			}
			h.finish()
		})
	}
}
