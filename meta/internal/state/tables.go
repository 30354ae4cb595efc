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
	epochEnds   []Position    // likewise; see epochends.go
	restore     Restore
	timeouts    Timeouts
	ages        *Ages // replaced by a change; nil before the first
	cacheEpoch  uint64
	fence       SetFence
	schedules   []SetSchedule   // replaced by a change
	volumeLocks []SetVolumeLock // likewise
	comparison  SetComparison
	divergences divergenceList  // replaced by a change
	unfenced    []UnfencedChunk // likewise
	clonings    []cloning       // oldest first; elements are appended, never overwritten
	unsynced    unsyncedTable
	written     writtenTable
	records     *Records
	shrinks     uint64 // see State.Shrinks
	hollow      bool   // see Hollow

	// Each of these parts owns its state; see connect.
	volumes   volumeTree
	usage     usageTable
	quotas    quotaTable
	snapshots snapshotTable
	mirrors   mirrorTable
	trash     trashTable
	sessions  sessionTable
	tags      cloneTags
	changed   changedChunks

	// A change replaces the first three, so a frozen copy can share them. It does not read claims.
	sites      map[proto.NodeID]proto.Site
	policies   []proto.Policy // by number from 1
	policyJobs []PolicyJob
	claims     map[uint32][]claim // by slot of a shared chunk; see policyclaims.go

	xattrIndexes map[uint32]*xattrIndex // by slot

	laterNames laterNames
	flagged    flagSets
	transient  transient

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
	arenas arenas

	// These two point into the tables; see connect.
	arena     *arena // the general one
	entryKeys [arenaCount]entryKeys

	orphans   uint32 // trie of orphans by slot
	growing   uint32 // likewise, of growing files
	recovered uint32 // likewise, of files whose last change was a RecoverLength or a DiscardUnsynced

	unannounced uint32 // likewise; see UnannouncedReflink
	reserving   uint32 // likewise, of the files in reservations.go
	blockMaps   uint32 // trie of block maps by inode slot; see blockmap.go
	groups      uint32 // trie of the groups of shards, by the slot of their chunk

	hash   func(seed uint64, name []byte) uint64 // hashName; weaker in tests
	limits limits
}

// limits end the growth of the tables; lower in tests.
type limits struct {
	slots uint32 // of each slab
	pages int    // of each arena

	volumeInodes, snapshotBatch int

	tombstones, tombstoneInodes int
	footprintRanges             int
}

// newTables makes empty tables. Pages are about 64 KiB; where records are many, a
// number of them that fills whole pages of the allocator (8 KiB).
func newTables() tables {
	return tables{
		level:        1,
		sites:        map[proto.NodeID]proto.Site{},
		claims:       map[uint32][]claim{},
		laterNames:   laterNames{},
		xattrIndexes: map[uint32]*xattrIndex{},
		records:      &Records{},
		inodes:       newSlab[inode](11), // 40 B: 80 KiB
		owners:       newOwners(),
		colds:        newSlab[cold](11), // 32 B: 64 KiB
		dirs:         newSlab[directory](12),
		chunks:       chunkTable{slab: newSlab[chunk](11)}, // 24 B: 48 KiB
		maps:         newSlab[fileMap](13),
		sessions:     sessionTable{slab: newSlab[session](8), slots: newSlab[slotRecord](12)},
		nodes:        newSlab[node](8),
		volumes:      volumeTree{newSlab[volumeRecord](10)},
		usage:        newUsageTable(),
		quotas:       newQuotaTable(),
		arenas:       newArenas(),
		hash:         hashName,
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
	t.arena = &t.arenas[generalArena]
	for i := range t.arenas {
		t.entryKeys[i] = entryKeys{t, &t.arenas[i]}
	}
	t.usage.volumes, t.usage.inodes = &t.volumes, retention{t}
	t.quotas.volumes = &t.volumes
	t.snapshots.arenas, t.snapshots.volumes = &t.arenas, &t.volumes
	t.mirrors.volumes, t.mirrors.snapshots = &t.volumes, &t.snapshots
	t.trash.arena, t.trash.volumes, t.trash.host = t.arena, &t.volumes, retention{t}
	t.sessions.arena, t.tags.arena = t.arena, &t.arenas[tagArena]
	t.changed.arena = t.tags.arena
}

// freeze copies the tables, sharing every page.
func (t *tables) freeze() tables {
	f := *t
	f.inodes, f.owners, f.colds, f.dirs = t.inodes.freeze(), t.owners.freeze(), t.colds.freeze(), t.dirs.freeze()
	f.chunks, f.maps, f.transient = chunkTable{slab: t.chunks.freeze()}, t.maps.freeze(), transient{}
	f.sessions, f.nodes = t.sessions.freeze(), t.nodes.freeze()
	f.volumes, f.usage, f.quotas = volumeTree{t.volumes.freeze()}, usageTable{}, t.quotas.freeze()
	f.snapshots = t.snapshots.freeze()
	f.arenas = t.arenas.freeze()
	f.footprints, f.unsynced.files = maps.Clone(t.footprints), maps.Clone(t.unsynced.files)
	f.unsynced.rewrites = maps.Clone(t.unsynced.rewrites)
	f.trash, f.written, f.xattrIndexes = t.trash.freeze(), t.written.freeze(), nil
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
	t.arenas.thaw()
}

func (t *tables) atLevel(level proto.FeatureLevel) bool { return t.level >= level }

// counts are kept by Apply, so that Stats need not count.
type counts struct {
	files, dirs, others, orphans, bytes, assigned, references uint64

	coded, shards, committedShards uint64
	orphanDirs, orphanOthers       uint64 // of the orphans

	huge uint64 // chunks of huge files; see room.go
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
