package state

import (
	"encoding/binary"
	"maps"
	"math"
	"slices"

	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
)

// From feature level 12 on, a directory remembers that names were removed from it which the trash
// does not have, so that a restore can report them. It keeps one summary, until its inode is freed.
// The summary is a block of the arena, and a record of checkpoint section 57 in order of slots:
//
//	directory  4 bytes  slot
//	names      4 bytes  in the last series of lost names; 0: renames replaced all that are lost
//	last       16 bytes stamps: the earliest creation and the latest removal in that series
//	all        16 bytes likewise, of all lost names
const (
	sectionTrashGaps uint8 = 57
	trashGapSize     int   = 40

	// gapPause separates two series of removals. It is a minute, as a difference of stamps.
	gapPause stamp = 60 << stampNsecBits
)

// lifespan reaches from the earliest creation to the latest removal of some names.
type lifespan struct{ born, removed stamp }

func (a lifespan) join(b lifespan) lifespan {
	return lifespan{min(a.born, b.born), max(a.removed, b.removed)}
}

// follows reports whether a's names cannot have left in one removal with b's.
func (a lifespan) follows(b lifespan) bool {
	return a.born > b.removed || a.removed > b.removed && a.removed-b.removed > gapPause
}

// trashGap summarizes the names of a directory that a restore cannot bring back.
type trashGap struct {
	dir, names uint32
	last, all  lifespan
}

func (g *trashGap) add(name lifespan, marks uint8) {
	if g.all == (lifespan{}) {
		g.all = name
	}
	switch g.all = g.all.join(name); {
	case marks&markReplaced != 0:
	case g.names == 0 || name.follows(g.last):
		g.names, g.last = 1, name
	case !g.last.follows(name):
		g.names, g.last = min(g.names, math.MaxUint32-1)+1, g.last.join(name)
	}
}

func (g *trashGap) appendTo(dst []byte) []byte {
	p := put(dst)
	p.u32(g.dir)
	p.u32(g.names)
	for _, at := range [...]stamp{g.last.born, g.last.removed, g.all.born, g.all.removed} {
		p.u64(uint64(at))
	}
	return p
}

func (t *trashTable) gap(block ref) trashGap {
	b, le := t.arena.block(block), binary.LittleEndian
	at := func(offset int) stamp { return stamp(le.Uint64(b[offset:])) }
	return trashGap{le.Uint32(b), le.Uint32(b[4:]), lifespan{at(8), at(16)}, lifespan{at(24), at(32)}}
}

type trashGapKeys trashTable

func (k *trashGapKeys) key(block uint32) uint64 {
	return uint64(binary.LittleEndian.Uint32(k.arena.block(block)))
}

func (t *trashTable) gapTrie() trie { return trie{t.arena, (*trashGapKeys)(t)} }

// findGap returns 0 if a directory has no summary.
func (t *trashTable) findGap(dir uint32) ref {
	if block, key := t.gapTrie().ceil(t.gaps, uint64(dir)); key == uint64(dir) {
		return block
	}
	return 0
}

func (t *trashTable) putGap(g *trashGap) {
	block := t.findGap(g.dir)
	isNew := block == 0
	if isNew {
		block = t.arena.alloc(trashGapSize)
	}
	if g.appendTo(t.arena.mut(block)[:0]); isNew {
		t.gaps = t.gapTrie().insert(t.gaps, uint64(g.dir), block)
	}
}

func (t *trashTable) forgetGap(dir uint32) {
	if block := t.findGap(dir); block != 0 {
		t.gaps, _ = t.gapTrie().remove(t.gaps, uint64(dir))
		t.arena.release(block)
	}
}

func (t *trashTable) lifespanOf(r *trashRecord) lifespan {
	if born := t.host.times(r.slot).btime; !born.far() {
		return lifespan{stampOf(born), r.at}
	}
	return lifespan{r.at, r.at}
}

// noteLoss records that a removed name is not in the trash, or is about to leave it. A new summary
// may take spare pages, because the trash drops names when the tables are full.
func (t *trashTable) noteLoss(r *trashRecord) {
	dir, ok := t.inodeOrKept(r.parent)
	if !ok || !t.host.atLevel(12) {
		return
	}
	g := trashGap{dir: dir}
	if block := t.findGap(dir); block != 0 {
		g = t.gap(block)
	} else if !t.host.room(0) && !t.host.hasSparePages() {
		return
	}
	g.add(t.lifespanOf(r), r.marks)
	t.putGap(&g)
}

// TrashGap describes names that were removed from a directory, and that the caller cannot restore.
type TrashGap struct {
	Directory        proto.InodeID
	DirectoryRemoved bool
	Path             string // from the query's Top
	Forbidden        bool   // the trash has them, but the caller has no right to them

	// The last series of such names, without those that a rename replaced: their number, their
	// earliest creation and their latest removal.
	Names         uint32
	Born, Removed Time
	// The same times for all of them.
	FirstBorn, LastRemoved Time
}

// TrashGaps calls fn for the gaps of the directories at or below a query's path, in order of slots
// above the query's After, until it returns false. Other users' names count only in a removed
// directory: in one that exists, they are no part of what the caller has removed.
func (sn *Snapshot) TrashGaps(q TrashQuery, fn func(TrashGap) bool) {
	v := sn.trashView(q)
	if v == nil {
		return
	}
	paths, forbidden := map[uint32]string{}, map[uint32]*trashGap{}
	v.trash.gapTrie().walk(v.trash.gaps, min(q.After, math.MaxUint32)+1, func(block uint32) bool {
		dir := v.trash.gap(block).dir
		if path, ok := v.showsDirectory(dir); ok {
			paths[dir] = path
		}
		return true
	})
	for entry := range v.trash.entries(0, v.selectsQueue) {
		r := v.trash.record(entry)
		dir, ok := v.trash.inodeOrKept(r.parent)
		if !ok || uint64(dir) <= q.After || v.nlink(dir) > 0 || v.hasRightTo(&r, &v.Cred) && v.reach(dir) != nil {
			continue
		}
		if forbidden[dir] == nil {
			path, ok := v.showsDirectory(dir)
			if !ok {
				continue
			}
			paths[dir], forbidden[dir] = path, &trashGap{dir: dir}
		}
		forbidden[dir].add(v.trash.lifespanOf(&r), r.marks)
	}
	for _, dir := range slices.Sorted(maps.Keys(paths)) {
		if block := v.trash.findGap(dir); block != 0 && !fn(v.describeGap(v.trash.gap(block), paths[dir], false)) {
			return
		}
		if g := forbidden[dir]; g != nil && !fn(v.describeGap(*g, paths[dir], true)) {
			return
		}
	}
}

// showsDirectory returns the path of a directory at or below the query's, if the user can list it or
// sees its entry in the trash.
func (v *trashView) showsDirectory(dir uint32) (path string, ok bool) {
	if entry := v.trash.entryOf(dir); entry != 0 {
		if e, ok := v.describe(entry); ok {
			return e.Path, e.Depth >= 0
		}
	}
	d := v.reach(dir)
	if d == nil || d.depth < len(v.Path) || !v.mayOrOwns(dir, posix.Read) || !v.volumes.encloses(v.Volume, v.volume(dir)) {
		return "", false
	}
	if d.parent == nil {
		return "", true
	}
	return d.parent.join(d.name), true
}

func (v *trashView) describeGap(g trashGap, path string, forbidden bool) TrashGap {
	return TrashGap{
		Directory: v.inodeID(g.dir), DirectoryRemoved: v.nlink(g.dir) == 0, Path: path, Forbidden: forbidden,
		Names: g.names, Born: g.last.born.time(), Removed: g.last.removed.time(),
		FirstBorn: g.all.born.time(), LastRemoved: g.all.removed.time(),
	}
}

func (w *checkpointWriter) trashGaps(t *tables) {
	w.begin(sectionTrashGaps)
	t.trash.gapTrie().walk(t.trash.gaps, 0, func(block uint32) bool {
		g := t.trash.gap(block)
		w.put = g.appendTo(w.put)
		w.next()
		return true
	})
}

func (l *loader) loadTrashGap() {
	g := trashGap{l.u32(), l.u32(), lifespan{l.stamp(), l.stamp()}, lifespan{l.stamp(), l.stamp()}}
	if l.inOrder(g.dir, false); l.bad || !l.liveInode(g.dir) {
		return
	}
	n := l.inodes.get(g.dir)
	if l.check(n.isDir() && !n.frozen(), "names are lost from an inode that is no directory"); l.err == nil {
		l.trash.putGap(&g)
	}
}
