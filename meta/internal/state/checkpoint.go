package state

import (
	"encoding/binary"
	"hash/crc32"
	"io"
	"runtime"

	"github.com/cespare/xxhash/v2"

	"github.com/distrifs/distrifs/proto"
)

// A checkpoint is the whole state in a stream of bytes. Parts are written as in
// codec.go (little-endian, nothing padded); name is u8 length and so many bytes.
//
//	header  8 bytes "DFSCHECK", u32 format (20), u64 log index applied last,
//	        u32 CRC-32C of the 20 bytes before
//	block   u8 section, u32 length (1 to 2^20), u32 CRC-32C of the 5 bytes before and
//	        the payload, payload
//
// Sections come in the order of their numbers. A section is as many blocks as its
// records need, none if there is none; records do not straddle blocks.
//
//	1 config       one record: uuid cluster, u64 chunk size, u32 replicas, u32 min-replicas,
//	               u64 seed, u64 epoch, u64 last session (all zero: the state is empty),
//	               u32 feature level (2 or more)
//	2 nodes        in order of ids from 1: uuid instance, bytes address
//	3 inodes       in order of slots from 1: u8 form, u32 generation. Form 0: the slot is free.
//	               The others go on: u16 mode, u32 nlink, u32 uid, u32 gid, u32 rdev, u64 size,
//	               u32 volume, u16 policy,
//	               stamp mtime, stamp btime, u64 change (below 2^48), in form 2 also: stamp atime, stamp ctime;
//	               nlink 65535 is a file that never had a name and may get one;
//	               form 1 when atime = btime and ctime = mtime. Form 3 (a time without a stamp):
//	               like form 1 with both stamps 0, then time atime, mtime, ctime, btime
//	4 free inodes  u32 slot: the next one to be used first. Generation 2^32-1 is never used
//	5 symlinks     in order of slots: u32 slot, bytes target
//	6 xattrs       in order of slots and names: u32 slot, name, bytes value
//	7 entries      for each directory that has entries, in order of slots:
//	               u32 slot, u32 count; then so many records, in order of cookies:
//	               u32 inode slot, u8 discriminator, name
//	8 chunks       in order of slots from 1: u8 form, u32 generation. Form 0: the slot is free.
//	               Form 1 (assigned) and 2 (committed) go on: u32 version, u32 inode slot,
//	               u64 index, list of u32 (chain). Form 3 (shared): u32 version, list of u32
//	               (chain). Form 4 (reference): u32 inode slot, u64 index, u32 slot of the
//	               shared chunk; an assigned chunk of the same inode and index is its clone
//	9 free chunks  like free inodes
//	10 sessions    in order of ids: u64 id, bytes client, u32 count; then so many records, in
//	               order of slots: u32 slot, u64 sequence, bytes answer
//	11 moves       what operators want, in order: u32 node, u8 move, u64 end of maintenance in
//	               seconds since 1970; node 0 with move 3 (rebalance). Behind those of a node: move 4
//	               with the incarnation of its start that registered last
//	12 epochs      in order: u64 epoch, of the last starts of the master
//	13 growing      in order: u32 slot of a file whose end its last replicas tell
//	14 restore     at most one record: u64 epoch, u32 generation, flag pending
//	15 timeouts    at most one record: u64 lease time, u64 session timeout, u64 dead-after, in ns
//	16 silences    in order of ids: u64 session, u32 milliseconds that it has been absent (not 0)
//	17 records     in order of keys: bytes key, bytes value (not empty)
//	18 bindings    in order of ids: u64 session, u64 identity (not 0)
//	19 volumes     in order of ids from 1: u32 the volume that it is nested in
//	20 sites       in order of ids, of the nodes that have one: as the payload of SetSite
//	21 policies    in order of numbers from 1: policy, see policies.go
//	22 policy jobs oldest first, see policyjobs.go
//	23 coding      see codingload.go, which also describes forms 5 to 8 of chunks
//	24 space       see blockmap.go
//	25 tombstones  see tombstones.go
//	26 recovered   likewise
//	27 footprints  see footprints.go
//	28 reserving   see reservations.go
//	29 quotas      see quotas.go
//	32 to 34       see snapshotload.go
//	40 to 42       see fence.go, schedules.go and volumelocks.go
//	48 to 54       see trashops.go and flags.go
//	56 mirrors     see mirrors.go
//	57 trash gaps  see trashgaps.go
//	60 closed      see snapshotaccess.go
//	63, 64         see clonetags.go
//	66, 67         see comparison.go
//	90 cache epoch see cacheepoch.go
//	91 epoch ends  see epochends.go
//	96 to 98       see unsynced.go
//	104            see deferred.go
//	107 ages       see ages.go
//	108 clonings   see cloning.go
//	110 rewrites   see rewrites.go
//	114, 115       see changed.go
//	118, 119       see written.go
//	255 end        u64 XXH64 of all payloads before, in order: the state's hash
//
// stamp is u64: 34 bits of seconds since -2^31, shifted by 30, and nanoseconds below 1e9; time
// is i64 seconds since 1970 and u32 nanoseconds below 1e9. What
// can be derived (tries, parents, orphans, counters, which chunks a file has) is not
// written, so it cannot contradict.
//
// Format 19, of level 16, is the same without the sections from 110 on.
// Format 18, of level 15, also lacks the sections from 91 on.
// Format 17, of levels 13 and 14, also lacks the sections from 80 on and gaps (gap.go).
// Format 16, of level 12, also lacks the sections from 68 on, and has fewer scopes of quotas.
// Format 15, of level 11, also lacks the sections from 57 on.
// Format 14, of level 10, also lacks section 56.
// Format 13, of level 9, also lacks the sections from 29 on.
// Format 12, of level 8, also lacks sections 27 and 28.
// Format 11, of levels 6 and 7, also lacks sections 25 and 26.
// Format 10 is the same without the sections from 20 on and the inodes' policies, 9 also without
// those from 17 on and the inodes' volumes, 8 also without sections 15 and 16, 7 also without section
// 14, and 6 also without the feature level. They are written while the cluster is at level 5 to 1.
// Older formats are still read: 5 is the same without section 13, 4 is the same without section 12, 3 also without move 4, 2 also without form 3 of inodes, 1 also
// without forms 3 and 4 of chunks.
const (
	checkpointMagic  = "DFSCHECK"
	checkpointFormat = 20
	checkpointHead   = 8 + 4 + 8 + 4
	blockHeader      = 1 + 4 + 4
	maxBlockPayload  = 1 << 20
	// blockTarget ends a block. The largest record, an answer with MaxAssign long
	// chains, still fits behind it.
	blockTarget = 1 << 18

	checkpointFormatLevel1  = 6
	checkpointFormatLevel2  = 7
	checkpointFormatLevel3  = 8
	checkpointFormatLevel4  = 9
	checkpointFormatLevel5  = 10
	checkpointFormatLevel6  = 11
	checkpointFormatLevel8  = 12
	checkpointFormatLevel9  = 13
	checkpointFormatLevel10 = 14
	checkpointFormatLevel11 = 15
	checkpointFormatLevel12 = 16
	checkpointFormatLevel13 = 17
	checkpointFormatLevel15 = 18
	checkpointFormatLevel16 = 19
)

const (
	sectionConfig uint8 = 1 + iota
	sectionNodes
	sectionInodes
	sectionFreeInodes
	sectionSymlinks
	sectionXattrs
	sectionEntries
	sectionChunks
	sectionFreeChunks
	sectionSessions
	sectionMoves
	sectionEpochs
	sectionGrowing
	sectionRestore
	sectionTimeouts
	sectionSilences
	sectionRecords
	sectionBindings
	sectionVolumes
	sectionSites
	sectionPolicies
	sectionPolicyJobs
	sectionCoding
	sectionSpace
	sectionTombstones
	sectionRecovered
	sectionFootprints
	sectionReserving
	sectionEnd uint8 = 255
)

const (
	formFree = iota
	formInode
	formInodeTimes // with four times
	formInodeFar   // with four far times
)

const (
	formAssigned = 1 + iota
	formCommitted
	formShared
	formReference
	formShard // those above it are shared chunks with marks
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Snapshot is the state at one moment. It shares pages with the state it was taken
// from; one goroutine uses it, beside Apply.
type Snapshot struct {
	tables
	sum uint64
}

// Snapshot freezes the state as it is, in time proportional to the number of pages.
// The caller holds off Apply meanwhile.
func (s *State) Snapshot() *Snapshot {
	sn := &Snapshot{tables: s.freeze()}
	sn.connect()
	return sn
}

// Describe returns the last applied log index, the configuration and the feature level.
func (sn *Snapshot) Describe() (applied uint64, config Config, level proto.FeatureLevel) {
	return sn.applied, sn.config, sn.level
}

// Release lets go of the pages; it may be called more than once.
func (sn *Snapshot) Release() { sn.thaw() }

// WriteTo writes the checkpoint and lets go of pages as soon as they are written: it
// can be called once. It writes in pieces of about 256 KiB.
func (sn *Snapshot) WriteTo(w io.Writer) (int64, error) {
	if sn.hollow {
		return 0, errHollow
	}
	cw := &checkpointWriter{w: w}
	cw.header(&sn.tables)
	cw.names(&sn.tables)
	sn.inodes.thaw()
	sn.colds.thaw()
	sn.dirs.thaw()
	sn.owners.thaw()
	cw.contents(&sn.tables)
	sn.thaw()
	sn.sum = cw.end()
	return cw.written, cw.err
}

// Hash is that of the state, once WriteTo has written it (L6).
func (sn *Snapshot) Hash() uint64 { return sn.sum }

// Hash is a hash of the logical state: equal after the same commands. It takes
// as long as writing a checkpoint.
func (s *State) Hash() uint64 {
	cw := &checkpointWriter{w: io.Discard}
	cw.names(&s.tables)
	cw.contents(&s.tables)
	return cw.end()
}

// checkpointWriter gathers records into blocks.
type checkpointWriter struct {
	w       io.Writer
	put     // the payload of the block being gathered
	section uint8
	digest  xxhash.Digest
	written int64
	err     error // the first; nothing is written after it
}

func (w *checkpointWriter) header(t *tables) {
	var p put
	p = append(p, checkpointMagic...)
	p.u32(checkpointFormatAt(t.level))
	p.u64(t.applied)
	p.u32(crc32.Checksum(p, castagnoli))
	w.write(p)
}

func (w *checkpointWriter) write(b []byte) {
	if w.err != nil {
		return
	}
	n, err := w.w.Write(b)
	w.written += int64(n)
	w.err = err
}

// begin starts a section.
func (w *checkpointWriter) begin(section uint8) {
	w.flush()
	if section == sectionConfig {
		w.digest.Reset()
	}
	w.section = section
}

// next ends a record.
func (w *checkpointWriter) next() {
	if len(w.put) >= blockTarget {
		w.flush()
	}
}

// flush writes the block, if there is one.
func (w *checkpointWriter) flush() {
	if len(w.put) == 0 {
		return
	}
	if w.section != sectionEnd {
		_, _ = w.digest.Write(w.put)
	}
	head := make([]byte, blockHeader)
	head[0] = w.section
	binary.LittleEndian.PutUint32(head[1:], uint32(len(w.put)))
	crc := crc32.Update(crc32.Checksum(head[:5], castagnoli), castagnoli, w.put)
	binary.LittleEndian.PutUint32(head[5:], crc)
	w.write(head)
	w.write(w.put)
	w.put = w.put[:0]
	runtime.Gosched() // a command that waits for a processor goes first (L16)
}

// end writes the last section and gives the hash.
func (w *checkpointWriter) end() uint64 {
	w.begin(sectionEnd)
	hash := w.digest.Sum64()
	w.u64(hash)
	w.flush()
	return hash
}

// name appends a length of one byte and the bytes.
func (w *checkpointWriter) name(b []byte) {
	w.u8(uint8(len(b)))
	w.put = append(w.put, b...)
}

// names writes the sections up to the entries, which need inodes and directories.
func (w *checkpointWriter) names(t *tables) {
	w.config(t)
	w.nodes(t)
	w.inodes(t)
	w.freeInodes(t)
	w.symlinks(t)
	w.xattrs(t)
	w.entries(t)
}

// contents writes the other sections. A Snapshot has released the inodes, cold records, directories
// and owners by now.
func (w *checkpointWriter) contents(t *tables) {
	w.chunks(t)
	w.freeChunks(t)
	w.sessions(t)
	w.moves(t)
	w.epochs(t)
	w.inodeSet(sectionGrowing, t, t.growing)
	w.restore(t)
	w.timeouts(t)
	w.silences(t)
	w.records(t)
	w.bindings(t)
	w.volumes(t)
	w.sites(t)
	w.policies(t)
	w.policyJobs(t)

	w.coding(t)

	w.blockMaps(t)
	w.tombstones(t)
	w.inodeSet(sectionRecovered, t, t.recovered)
	w.footprints(t)
	w.inodeSet(sectionReserving, t, t.reserving)
	if t.level >= 10 {
		w.quotas(t)
		w.snapshots(t)
		w.fence(t)
		w.schedules(t)
		w.volumeLocks(t)
		w.trash(t)
		w.flags(t)
	}
	w.mirrors(t)
	w.trashGaps(t)
	w.closedVolumes(t)
	w.cloneTags(t)
	w.comparison(t) // sections 66 and 67
	w.timedSchedules(t)
	w.unfenced(t) // sections 74 and 75
	w.cacheEpoch(t)
	w.epochEnds(t)
	w.unsynced(&t.unsynced)
	w.inodeSet(sectionUnannounced, t, t.unannounced)
	w.ages(t)
	w.clonings(t)
	w.rewrites(&t.unsynced)
	w.changed(&t.changed)
	w.writtenFiles(&t.written)
}

func (w *checkpointWriter) inodeSet(section uint8, t *tables, root uint32) {
	w.begin(section)
	t.inodeTrie().walk(root, 0, func(slot uint32) bool {
		w.u32(slot)
		w.next()
		return true
	})
}

func (w *checkpointWriter) epochs(t *tables) {
	w.begin(sectionEpochs)
	for _, epoch := range t.epochs {
		w.u64(uint64(epoch))
		w.next()
	}
}

func (w *checkpointWriter) moves(t *tables) {
	w.begin(sectionMoves)
	move := func(node uint32, m Move, until int64) {
		w.u32(node)
		w.u8(uint8(m))
		w.u64(uint64(until))
		w.next()
	}
	if t.rebalancing {
		move(0, Rebalance, 0)
	}
	for i := uint32(1); i < t.nodes.length; i++ {
		n := t.nodes.get(i)
		if n.leaving {
			move(i, Decommission, 0)
		}
		if n.away != 0 {
			move(i, Maintenance, n.away)
		}
		if n.incarnation != 0 {
			move(i, started, int64(n.incarnation))
		}
	}
}

func (w *checkpointWriter) config(t *tables) {
	w.begin(sectionConfig)
	w.uuid([16]byte(t.config.Cluster))
	w.u64(t.config.ChunkSize)
	w.u32(t.config.Replicas)
	w.u32(t.config.MinReplicas)
	w.u64(t.config.Seed)
	w.u64(uint64(t.config.Epoch))
	w.u64(uint64(t.sessions.last))
	if t.level > 1 {
		w.u32(uint32(t.level))
	}
}

func (w *checkpointWriter) nodes(t *tables) {
	w.begin(sectionNodes)
	for i := uint32(1); i < t.nodes.length; i++ {
		n := t.nodes.get(i)
		w.uuid(n.instance)
		w.blob(t.arena, n.address)
		w.next()
	}
}

// blob appends the content of a blob as bytes.
func (w *checkpointWriter) blob(a *arena, r ref) {
	w.u32(uint32(a.blobLen(r)))
	w.put = a.blob(w.put, r)
}

func (w *checkpointWriter) inodes(t *tables) {
	w.begin(sectionInodes)
	for i := range w.slots(t.inodes.length, t.inodes.gap) {
		n := t.inodes.get(i)
		if n.mode == 0 {
			w.u8(formFree)
			w.u32(n.generation)
		} else {
			w.inode(t, i, n)
		}
		w.next()
	}
}

func (w *checkpointWriter) inode(t *tables, slot uint32, n *inode) {
	form, rdev, owner := t.timesForm(slot), uint32(0), t.owner(n)
	if n.kind() == typeChar || n.kind() == typeBlock {
		rdev = n.content
	}
	w.u8(form)
	w.u32(n.generation)
	w.u16(n.mode)
	switch n.nlink {
	case unnamed:
		w.u32(unnamed)
	case frozenCopy:
		w.u32(storedFrozen)
	default:
		w.u32(t.nlink(slot))
	}
	w.u32(owner.uid)
	w.u32(owner.gid)
	w.u32(rdev)
	w.u64(t.size(n))
	if t.level >= 5 {
		w.u32(owner.volume)
	}
	if t.level >= 6 {
		w.u16(uint16(owner.policy))
	}
	if form == formInodeFar {
		w.u64(0)
		w.u64(0)
	} else {
		w.u64(uint64(n.mtime))
		w.u64(uint64(n.btime))
	}
	w.u64(t.change(slot))
	switch form {
	case formInodeTimes:
		c := t.colds.get(n.cold)
		w.u64(uint64(c.atime))
		w.u64(uint64(c.ctime))
	case formInodeFar:
		v := t.times(slot)
		w.time(v.atime)
		w.time(v.mtime)
		w.time(v.ctime)
		w.time(v.btime)
	}
}

// timesForm is the form of a live inode's record.
func (t *tables) timesForm(slot uint32) uint8 {
	n := t.inodes.get(slot)
	if n.cold == 0 {
		return formInode
	}
	switch c := t.colds.get(n.cold); {
	case c.atime.far():
		return formInodeFar
	case c.atime != n.btime || c.ctime != n.mtime:
		return formInodeTimes
	}
	return formInode
}

func (w *checkpointWriter) freeInodes(t *tables) {
	w.begin(sectionFreeInodes)
	for i := t.inodes.free; i != 0; i = *t.inodes.get(i).freeLink() {
		w.u32(i)
		w.next()
	}
}

func (w *checkpointWriter) symlinks(t *tables) {
	w.begin(sectionSymlinks)
	for i := uint32(1); i < t.inodes.length && w.err == nil; i = t.inodes.next(i) {
		if n := t.inodes.get(i); n.kind() == typeLink {
			w.u32(i)
			w.blob(t.arenaOf(i), n.content)
			w.next()
		}
	}
}

func (w *checkpointWriter) xattrs(t *tables) {
	w.begin(sectionXattrs)
	for i := uint32(1); i < t.inodes.length && w.err == nil; i = t.inodes.next(i) {
		if n := t.inodes.get(i); n.mode == 0 || n.cold == 0 {
			continue
		}
		for r := t.xattrs(i); r != 0; {
			x := t.arenaOf(i).block(r)
			w.u32(i)
			w.name(xattrName(x))
			w.blob(t.arenaOf(i), xattrValue(x))
			w.next()
			r = xattrNext(x)
		}
	}
}

func (w *checkpointWriter) entries(t *tables) {
	w.begin(sectionEntries)
	for i := uint32(1); i < t.inodes.length && w.err == nil; i = t.inodes.next(i) {
		if !t.inodes.get(i).isDir() {
			continue
		}
		d := t.directory(i)
		if d.entries == 0 {
			continue
		}
		w.u32(i)
		w.u32(d.entries)
		w.next()
		entries := t.entryTrie(i)
		entries.walk(d.root, 0, func(entry uint32) bool {
			e := entries.block(entry)
			w.u32(entryInode(e))
			w.u8(e[4])
			w.name(entryName(e))
			w.next()
			return w.err == nil
		})
	}
}

func (w *checkpointWriter) chunks(t *tables) {
	w.begin(sectionChunks)
	var chain []proto.NodeID
	for i := range w.slots(t.chunks.length, t.chunks.gap) {
		c := t.chunks.get(i)
		switch {
		case !c.live():
			w.u8(formFree)
			w.u32(c.generation)
			w.next()
			continue
		case c.reference():
			w.reference(c)
			continue
		case c.shard():
			w.u8(formShard)
		case c.shared() && c.word&chunkMarks != 0:
			w.u8(formShard + uint8(c.word&chunkMarks))
		case c.shared():
			w.u8(formShared)
		case c.committed():
			w.u8(formCommitted)
		default:
			w.u8(formAssigned)
		}
		w.u32(c.generation)
		w.u32(c.version)
		if !c.shared() {
			w.u32(c.inode)
			w.u64(c.index())
		}
		chain = t.appendChain(chain[:0], c)
		put32s(&w.put, chain)
		w.next()
	}
}

func (w *checkpointWriter) reference(c *chunk) {
	w.u8(formReference)
	w.u32(c.generation)
	w.u32(c.inode)
	w.u64(c.index())
	w.u32(c.target())
	w.next()
}

func (w *checkpointWriter) freeChunks(t *tables) {
	w.begin(sectionFreeChunks)
	for i := t.chunks.free; i != 0; i = *t.chunks.get(i).freeLink() {
		w.u32(i)
		w.next()
	}
}

func (w *checkpointWriter) sessions(t *tables) {
	w.begin(sectionSessions)
	t.sessions.trie().walk(t.sessions.root, 0, func(i uint32) bool {
		s := t.sessions.get(i)
		w.u64(s.id)
		w.blob(t.arena, s.client)
		w.u32(s.count)
		w.next()
		return t.sessions.slotTrie().walk(s.slots, 0, func(slot uint32) bool {
			r := t.sessions.slots.get(slot)
			w.u32(r.number)
			w.u64(r.sequence)
			w.blob(t.arena, r.answer)
			w.next()
			return true
		})
	})
}
