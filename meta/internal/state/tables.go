package state

import (
	"maps"

	"github.com/distrifs/distrifs/internal/footprint"
	"github.com/distrifs/distrifs/proto"
)

// tables is everything that the state consists of. A frozen copy, which a Snapshot
// has, can be read like the original.
type tables struct {
	config      Config
	level       proto.FeatureLevel
	applied     uint64 // highest log index applied
	counts      counts
	rebalancing bool
	epochs      []proto.Epoch // the last ones, ascending; see epochs.go
	restore     Restore
	timeouts    Timeouts
	cacheEpoch  uint64
	fence       SetFence
	schedules   []SetSchedule   // replaced by a change
	volumeLocks []SetVolumeLock // likewise
	comparison  SetComparison
	divergences divergenceList  // replaced by a change
	unfenced    []UnfencedChunk // likewise
	records     *Records
	shrinks     uint64 // see State.Shrinks

	// Each of these parts owns its state; see connect.
	volumes   volumeTree
	usage     usageTable
	quotas    quotaTable
	snapshots snapshotTable
	mirrors   mirrorTable
	trash     trashTable
	sessions  sessionTable
	tags      cloneTags

	// A change replaces the first three, so a frozen copy can share them. It does not read claims.
	sites      map[proto.NodeID]proto.Site
	policies   []proto.Policy // by number from 1
	policyJobs []PolicyJob
	claims     map[uint32][]claim // by slot of a shared chunk; see policyclaims.go

	flagged   flagSets
	transient transient

	tombstones      []*Tombstone // oldest first; elements are appended, never overwritten
	tombstoneInodes int          // in all of them

	footprints      map[proto.SessionID]footprint.Footprint // except empty ones
	footprintRanges int                                     // in all of them

	inodes slab[inode, *inode]
	owners owners
	colds  slab[cold, *cold]
	dirs   slab[directory, *directory]
	chunks chunkTable
	maps   slab[fileMap, *fileMap]
	nodes  slab[node, *node]
	arena  arena

	orphans   uint32 // trie of orphans by slot
	growing   uint32 // likewise, of growing files
	recovered uint32 // likewise, of files whose last change was a RecoverLength
	reserving uint32 // likewise, of the files in reservations.go
	blockMaps uint32 // trie of block maps by inode slot; see blockmap.go
	groups    uint32 // trie of the groups of shards, by the slot of their chunk

	hash   func(seed uint64, name []byte) uint64 // hashName; weaker in tests
	limits limits
}

// limits end the growth of the tables; lower in tests.
type limits struct {
	slots uint32 // of each slab
	pages int    // of the arena

	volumeInodes, snapshotBatch int

	tombstones, tombstoneInodes int
	footprintRanges             int
}

// newTables makes empty tables. Pages are about 64 KiB; where records are many, a
// number of them that fills whole pages of the allocator (8 KiB).
func newTables() tables {
	return tables{
		level:    proto.FeatureLevel1,
		sites:    map[proto.NodeID]proto.Site{},
		claims:   map[uint32][]claim{},
		records:  &Records{},
		inodes:   newSlab[inode](11), // 40 B: 80 KiB
		owners:   newOwners(),
		colds:    newSlab[cold](11), // 32 B: 64 KiB
		dirs:     newSlab[directory](12),
		chunks:   chunkTable{slab: newSlab[chunk](11)}, // 24 B: 48 KiB
		maps:     newSlab[fileMap](13),
		sessions: sessionTable{slab: newSlab[session](8), slots: newSlab[slotRecord](12)},
		nodes:    newSlab[node](8),
		volumes:  volumeTree{newSlab[volumeRecord](10)},
		usage:    newUsageTable(),
		quotas:   newQuotaTable(),
		arena:    newArena(),
		hash:     hashName,
		limits: limits{
			slots: MaxInodes, pages: maxArenaPages - sparePages, volumeInodes: MaxVolumeInodes,
			tombstones: MaxTombstones, tombstoneInodes: maxTombstoneInodes,
			footprintRanges: maxFootprintRanges, snapshotBatch: snapshotBatch,
		},
		snapshots:  newSnapshotTable(),
		footprints: map[proto.SessionID]footprint.Footprint{},
	}
}

// connect gives each part what it needs of the others. It must run once the tables have their final
// address, also on a frozen copy.
func (t *tables) connect() {
	t.usage.volumes, t.usage.inodes = &t.volumes, retention{t}
	t.quotas.volumes = &t.volumes
	t.snapshots.arena, t.snapshots.volumes = &t.arena, &t.volumes
	t.mirrors.volumes, t.mirrors.snapshots = &t.volumes, &t.snapshots
	t.trash.arena, t.trash.volumes, t.trash.host = &t.arena, &t.volumes, retention{t}
	t.sessions.arena, t.tags.arena = &t.arena, &t.arena
}

// freeze copies the tables, sharing every page.
func (t *tables) freeze() tables {
	f := *t
	f.inodes, f.owners, f.colds, f.dirs = t.inodes.freeze(), t.owners.freeze(), t.colds.freeze(), t.dirs.freeze()
	f.chunks, f.maps, f.transient = chunkTable{slab: t.chunks.freeze()}, t.maps.freeze(), transient{}
	f.sessions, f.nodes = t.sessions.freeze(), t.nodes.freeze()
	f.volumes, f.usage, f.quotas = volumeTree{t.volumes.freeze()}, usageTable{}, t.quotas.freeze()
	f.snapshots = t.snapshots.freeze()
	f.arena = t.arena.freeze()
	f.footprints = maps.Clone(t.footprints)
	f.trash = t.trash.freeze()
	return f
}

// thaw ends a frozen copy.
func (t *tables) thaw() {
	t.inodes.thaw()
	t.owners.thaw()
	t.colds.thaw()
	t.dirs.thaw()
	t.chunks.thaw()
	t.maps.thaw()
	t.sessions.thaw()
	t.nodes.thaw()
	t.volumes.thaw()
	t.snapshots.thaw()
	t.arena.thaw()
}

// spare is more than any one command takes of a slab (slots) or of the arena (pages).
const (
	spareSlots = 2 * MaxAssign
	sparePages = 256
)

// MaxInodes is the most inodes that a cluster can hold.
const MaxInodes = maxSlots - spareSlots

// room says whether any command that makes something can be carried out: slots of
// 31 bits, since a trie's leaf may be no more, and pages for refs of 31 bits, of which
// it may take so many spare ones.
//
// From feature level 4 on, members must give the same answer whether or not they have loaded a
// checkpoint, which compacts the arena. So only the blocks in use count, and a quarter of the arena
// is left for fragmentation. No slab that is left out can outgrow that of the inodes.
//
// Commands that must not fail may copy all that a snapshot covers, so with snapshots it counts twice.
func (t *tables) room(spare int) bool {
	if t.snapshots.preserves() {
		return t.roomFor(2, spare)
	}
	if t.level >= proto.FeatureLevel4 {
		return t.roomFor(1, spare)
	}
	most := max(t.inodes.length, t.chunks.length, t.colds.length, t.dirs.length, t.maps.length, t.sessions.slots.length)
	return most < t.limits.slots && len(t.arena.pages) < t.limits.pages+spare
}

// roomFor is room from feature level 4 on, for a multiple of what there is.
func (t *tables) roomFor(times uint32, spare int) bool {
	most := max(t.inodes.length, t.chunks.length, t.sessions.slots.live, t.snapshots.versionCount())
	return most < t.limits.slots/times && int(t.arena.units/pageUnits)*int(times) < t.limits.pages*3/4+spare
}

// hasSparePages reports whether a quarter of the spare pages is not used up yet.
func (t *tables) hasSparePages() bool {
	return int(t.arena.units/pageUnits) < t.limits.pages*3/4+sparePages/4
}

func (t *tables) atLevel(level proto.FeatureLevel) bool { return t.level >= level }

// counts are kept by Apply, so that Stats need not count.
type counts struct {
	files, dirs, others, orphans, bytes, assigned, references uint64

	coded, shards, committedShards uint64
	orphanDirs, orphanOthers       uint64 // of the orphans
}

// add counts an inode of a type; n is 1 or -1.
func (c *counts) add(kind uint32, n int) {
	switch kind {
	case typeFile:
		c.files += uint64(n)
	case typeDir:
		c.dirs += uint64(n)
	default:
		c.others += uint64(n)
	}
}
