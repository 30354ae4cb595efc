package state

import (
	"encoding/binary"
	"math"

	"github.com/cespare/xxhash/v2"

	"github.com/distrifs/distrifs/internal/invariant"
	"github.com/distrifs/distrifs/proto"
)

// An audit checks the package's invariants on the whole state, so it also covers commands that know
// nothing of it. Each command earns some credit, and an audit runs when that pays for the records
// to visit. A small state is therefore audited after every command, and a large one now and then.
const (
	commandCredit  = 128     // records
	snapshotCredit = 1 << 14 // so that an audit sees a snapshot from its start to its deletion
	maxAudited     = 1 << 16 // records; tests of larger states measure time and memory
)

// auditor remembers what the last audit saw. It is empty unless invariants are checked.
type auditor struct {
	credit    int
	commands  int // since the last audit
	inodes    []inodeMark
	chunks    []chunkMark
	level     proto.FeatureLevel
	snapshots map[proto.SnapshotID][]uint64 // a digest for each inode slot; 0: not in the snapshot
}

type inodeMark struct {
	generation uint32
	change     uint64 // 0: the slot has no inode that clients can see
	attrs      cachedAttrs
}

// cachedAttrs are attributes that never change unless the change counter rises.
type cachedAttrs struct {
	mode, uid, gid uint32
	size           uint64
	mtime          Time
}

type chunkMark struct {
	generation, version uint32 // version 0: the slot has no chunk
	chain               uint64 // a digest
}

// auditAfter follows each command.
func (s *State) auditAfter(c Command) {
	a := &s.auditor
	a.credit, a.commands = a.credit+commandCredit, a.commands+1
	switch c.(type) {
	case *CreateSnapshot, *DeleteSnapshot:
		a.credit += snapshotCredit / (1 + len(s.Snapshots())/16) // a test may take thousands
	}
	records := int(s.inodes.length + s.chunks.length)
	if records > maxAudited {
		*a = auditor{}
	}
	if a.credit < records*(1+len(s.Snapshots())) || s.config.ChunkSize == 0 {
		return
	}
	fail := func(format string, args ...any) {
		invariant.Fail(format+"; found at log index %d after %T, and %d commands since the last audit",
			append(args, s.applied, c, a.commands)...)
	}
	s.auditNames(fail) // first, because the usage follows from the link counts
	s.auditUsage(fail)
	s.auditInodes(fail)
	s.auditChunks(fail)
	s.auditSnapshots(fail)
	TransientsOf(s).audit(fail)
	a.credit, a.commands = 0, 0
}

type failFunc func(format string, args ...any)

// auditNames compares link counts with the entries of the directories.
func (s *State) auditNames(fail failFunc) {
	names := make([]uint32, s.inodes.size())
	for dir := uint32(1); dir < s.inodes.length; dir = s.inodes.next(dir) {
		if !s.inodes.get(dir).isDir() {
			continue
		}
		s.entryTrie(dir).walk(s.directory(dir).root, 0, func(entry uint32) bool {
			names[s.inodes.index(entryInode(s.arenaOf(dir).block(entry)))]++
			return true
		})
	}
	for slot := proto.RootInode.Slot() + 1; slot < s.inodes.length; slot = s.inodes.next(slot) {
		want := s.nlink(slot)
		if s.inodes.get(slot).isDir() {
			want = min(want, 1)
		}
		if has := names[s.inodes.index(slot)]; has != want {
			fail("inode %v has %d names, but its link count says %d", s.inodeID(slot), has, want)
		}
	}
}

// auditInodes checks that no id is used again, and that the change counter reveals every change.
func (s *State) auditInodes(fail failFunc) {
	marks := extended(&s.auditor.inodes, s.inodes.length)
	for slot := uint32(1); slot < s.inodes.length; slot = s.inodes.next(slot) {
		n, was := s.inodes.get(slot), marks[slot]
		is := inodeMark{generation: n.generation}
		if n.mode != 0 && !n.frozen() && n.nlink != unnamed {
			owner := s.owner(n)
			is.change = s.change(slot)
			is.attrs = cachedAttrs{uint32(n.mode), owner.uid, owner.gid, s.size(n), s.times(slot).mtime}
		}
		switch marks[slot] = is; {
		case is.generation < was.generation:
			fail("the generation of inode slot %d fell from %d to %d", slot, was.generation, is.generation)
		case is.generation > was.generation || was.change == 0:
		case is.change < was.change:
			fail("the change counter of inode %v fell from %d to %d", s.inodeID(slot), was.change, is.change)
		case is.change == was.change && is.attrs != was.attrs:
			fail("inode %v changed from %+v to %+v, but its change counter did not", s.inodeID(slot), was.attrs, is.attrs)
		}
	}
}

// auditChunks checks that versions only grow (L3), that a new chain has a new version, and that
// shared chunks count their references.
func (s *State) auditChunks(fail failFunc) {
	marks := extended(&s.auditor.chunks, s.chunks.length)
	references := make([]uint32, s.chunks.length)
	var chain []proto.NodeID
	for slot := uint32(1); slot < s.chunks.length; slot = s.chunks.next(slot) {
		c, was := s.chunks.get(slot), marks[slot]
		is := chunkMark{generation: c.generation}
		if c.live() && c.reference() {
			references[c.target()]++
		} else if c.live() {
			is.version, chain = c.version, s.appendChain(chain[:0], c)
			for _, node := range chain {
				is.chain = is.chain*(MaxNodes+2) + uint64(node)
			}
		}
		switch marks[slot] = is; {
		case is.generation < was.generation:
			fail("the generation of chunk slot %d fell from %d to %d", slot, was.generation, is.generation)
		case is.generation > was.generation || was.version == 0:
		case is.version < was.version:
			fail("the version of chunk %v fell from %d to %d", s.chunkID(slot), was.version, is.version)
		case is.version == was.version && is.chain != was.chain:
			fail("the chain of chunk %v changed, but its version is still %d", s.chunkID(slot), is.version)
		}
	}
	for slot := uint32(1); slot < s.chunks.length; slot = s.chunks.next(slot) {
		if c := s.chunks.get(slot); !c.shard() && references[slot] != c.references() {
			fail("chunk %v has %d references, but counts %d", s.chunkID(slot), references[slot], c.references())
		}
	}
}

// auditSnapshots checks that each snapshot shows what it did at the last audit. It fails if a
// command has changed an inode that it opened with openUnseen, in a way that snapshots show.
func (s *State) auditSnapshots(fail failFunc) {
	a := &s.auditor
	before := a.snapshots
	if a.level != s.level { // a new level may add to what snapshots show
		a.level, before = s.level, nil
	}
	a.snapshots = map[proto.SnapshotID][]uint64{}
	var scratch []byte
	for _, info := range s.Snapshots() {
		if info.Phase == SnapshotFreeing {
			continue
		}
		digests, known := before[info.ID]
		a.snapshots[info.ID] = extended(&digests, s.inodes.length)
		for slot := uint32(1); slot < s.inodes.length; slot = s.inodes.next(slot) {
			var digest uint64
			if v, ok := s.viewIn(info, slot); ok {
				scratch = v.appendTo(scratch[:0])
				digest = xxhash.Sum64(scratch) | 1
			}
			if known && digest != digests[slot] {
				fail("inode slot %d changed in snapshot %d", slot, info.ID)
			}
			digests[slot] = digest
		}
	}
}

// appendTo encodes what a snapshot shows of an inode.
func (v view) appendTo(b []byte) []byte {
	t := v.t
	add := func(numbers ...uint64) {
		for _, number := range numbers {
			b = binary.LittleEndian.AppendUint64(b, number)
		}
	}
	n, w := t.inodes.get(v.data), t.times(v.data)
	owner, nlink := t.owner(n), t.nlink(v.data)
	if v.version != nil {
		nlink = v.version.nlink
	}
	add(uint64(n.mode), uint64(owner.uid), uint64(owner.gid), uint64(nlink), t.size(n))
	add(uint64(w.mtime.Sec), uint64(w.mtime.Nsec), uint64(w.ctime.Sec), uint64(w.ctime.Nsec))
	if t.level >= 11 {
		add(uint64(t.flags(v.data)))
	}
	a := t.arenaOf(v.data)
	for r := t.xattrs(v.data); r != 0; r = xattrNext(a.block(r)) {
		x := a.block(r)
		b = a.blob(append(b, xattrName(x)...), xattrValue(x))
	}
	switch n.kind() {
	case typeFile:
		for index := uint64(0); index <= t.config.LastChunk(); index++ {
			place := t.chunkFrom(n.content, index)
			if place == 0 {
				break
			}
			c := t.chunks.get(place)
			if index = c.index(); c.reference() {
				place = c.target()
			}
			if c.committed() {
				add(index, uint64(t.chunkID(place)))
			}
		}
	case typeDir:
		t.eachEntry(v.slot, v.layers(), 1, math.MaxInt64, func(e []byte, _ uint64) bool {
			if entryInode(e) != 0 {
				b = append(b, e[:entryHead+len(entryName(e))]...)
			}
			return true
		})
	case typeLink:
		b = a.blob(b, n.content)
	default:
		add(uint64(n.content))
	}
	return b
}

// extended grows a slice with zeros to a length, and returns it.
func extended[T any](list *[]T, length uint32) []T {
	*list = append(*list, make([]T, int(length)-len(*list))...)
	return *list
}
