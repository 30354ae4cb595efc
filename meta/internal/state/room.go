package state

// Slots have 31 bits, since a trie's leaf may be no more, and so have refs. A command that could
// overflow a table is refused before it changes anything.
//
// All masters must give the same answer, whether or not they have loaded a checkpoint, which compacts
// the arenas. So only the blocks in use count, and a quarter of each arena is left for fragmentation.
// No slab that is not checked can outgrow that of the inodes, or has a limit of its own.
//
// A snapshot makes even a removal take room, for the frozen copy. So while there is one, commands
// stop in stages. Clients stop buffering changes and get no new chunks at the first, which leaves them
// little that the last could refuse. Deleting a snapshot always works.
const (
	wholeShare    = 16
	creatingShare = 12 // of a limit: for commands that make something, and for a new snapshot
	changingShare = 14 // for those that only copy
	promisedShare = 15 // for work that a client has reported as done
)

// spare is more than any one command takes of a slab (slots) or of an arena (pages), frozen copies aside.
const (
	spareSlots = 2 * MaxAssign
	sparePages = 256
)

// MaxInodes is the most inodes that a cluster can hold.
const MaxInodes = maxSlots - spareSlots

// A command copies at most two files, which takes up to two slots and a trie node for each chunk.
// The last share has room for that unless they are huge. So with snapshots, the copies of huge files
// count before they are made.
const (
	hugeFile     = 1 << 16 // chunks
	slotsPerCopy = 2
	unitsPerCopy = (nodeHead + 2*4) >> unitShift
)

// countHuge follows a change of the number of a file's chunks.
func (e editor) countHuge(before, after uint32) {
	if max(before, after) < hugeFile || e.t.inodes.get(e.slot).frozen() {
		return
	}
	if before >= hugeFile {
		e.t.counts.huge -= uint64(before)
	}
	if after >= hugeFile {
		e.t.counts.huge += uint64(after)
	}
}

// Fill is how much of a table is in use.
type Fill struct {
	Table       string // what it holds, for operators
	Used, Limit uint64 // in records or bytes
}

// Share is 1 or more if nothing can be created.
func (f Fill) Share() float64 { return float64(f.Used) / float64(max(f.Limit, 1)) }

var arenaNames = [firstSlotArena + 1]string{
	generalArena: "sessions and the trash", fileMapArena: "chunk lists", blockMapArena: "sparse files",
	groupArena: "erasure-coded chunks", tagArena: "rewritten chunks", versionArena: "snapshot versions",
	listingArena: "snapshot versions", firstSlotArena: "names and attributes",
}

// capacity compares the tables with their limits.
type capacity struct{ *tables }

// arenaLimit is in bytes.
func (t capacity) arenaLimit(spare int) uint64 {
	return uint64(max(t.limits.pages*3/4+spare, 0)) * pageBytes
}

// fills describes the slabs and the fullest arena, with the limits of their whole share.
func (t capacity) fills(snapshots bool, spare int) [4]Fill {
	var copies uint64
	if snapshots {
		copies = t.counts.huge
	}
	fullest, units := fileMapArena, t.arenas[fileMapArena].units+int64(copies*unitsPerCopy)
	for i := range t.arenas {
		if t.arenas[i].units > units {
			fullest, units = i, t.arenas[i].units
		}
	}
	return [...]Fill{
		{"inodes", uint64(t.inodes.taken()), uint64(t.limits.slots - t.inodes.gap.count)},
		{"chunks", uint64(t.chunks.taken()) + copies*slotsPerCopy, uint64(t.limits.slots - t.chunks.gap.count)},
		{arenaNames[versionArena], uint64(t.snapshots.versionCount()), uint64(t.limits.slots)},
		{arenaNames[min(fullest, firstSlotArena)], uint64(units) << unitShift, t.arenaLimit(spare)},
	}
}

// limitFills describes the tables with the limits at which creating stops. It may take spare pages.
func (t capacity) limitFills(snapshots bool, spare int) [4]Fill {
	switch {
	case t.level < 15:
		return t.singleArenaFills(snapshots, spare)
	case !snapshots:
		return t.fills(false, spare)
	case spare > 0:
		return t.shareFills(promisedShare)
	}
	return t.shareFills(creatingShare)
}

func (t capacity) shareFills(share uint64) [4]Fill {
	fills := t.fills(true, 0)
	for i := range fills {
		fills[i].Limit = fills[i].Limit * share / wholeShare
	}
	return fills
}

// singleArenaFills has the limits below feature level 15, which masters with one arena can hold. A
// slot counts even if it is free again, and with snapshots everything counts twice. Below level 4,
// there is one master, which counts its pages.
func (t capacity) singleArenaFills(snapshots bool, spare int) [4]Fill {
	times := uint64(1)
	if snapshots {
		times = 2
	}
	slots := uint64(t.limits.slots) / times
	pages := Fill{arenaNames[firstSlotArena], uint64(t.arenas.units()/pageUnits) * times * pageBytes, t.arenaLimit(spare)}
	if t.level < 4 {
		pages.Used, pages.Limit = uint64(t.arenas.pages())*pageBytes, uint64(max(t.limits.pages+spare, 0))*pageBytes
	}
	return [...]Fill{
		{"inodes", uint64(t.inodes.length), slots},
		{"chunks", uint64(t.chunks.length), slots},
		{arenaNames[versionArena], uint64(t.snapshots.versionCount()), slots},
		pages,
	}
}

func hasRoom(fills [4]Fill) bool {
	for i := range fills {
		if fills[i].Used >= fills[i].Limit {
			return false
		}
	}
	return true
}

// room says whether a command that makes something can be carried out. One that a client has reported
// as done may take spare pages.
func (t *tables) room(spare int) bool {
	return capacity{t}.roomWith(t.snapshots.preserves(), spare)
}

// roomWith is room as it would be with snapshots, or without.
func (t capacity) roomWith(snapshots bool, spare int) bool {
	return hasRoom(t.limitFills(snapshots, spare))
}

// roomForCopies says whether a command that makes nothing but frozen copies can be carried out.
func (t capacity) roomForCopies(promised bool) bool {
	switch {
	case t.level < 15 || !t.snapshots.preserves():
		return true
	case promised:
		return hasRoom(t.shareFills(promisedShare))
	}
	return hasRoom(t.shareFills(changingShare))
}

// roomForPeers says whether a client or chunkserver can be added. Other tables do not keep it out,
// because it takes a client to make room in them.
func (t capacity) roomForPeers() bool {
	if t.level < 15 {
		return t.room(0)
	}
	return t.hasSparePages()
}

// hasSparePages reports whether a quarter of the general arena's spare pages is not used up yet.
func (t *tables) hasSparePages() bool {
	units := t.arena.units
	if t.level < 15 {
		units = t.arenas.units()
	}
	return uint64(units)<<unitShift < capacity{t}.arenaLimit(sparePages/4)
}

// Fullest describes the table that is closest to refusing new files, and says whether snapshots have
// lowered its limit.
func Fullest(s *State) (fullest Fill, snapshots bool) {
	snapshots = s.snapshots.preserves()
	for _, f := range (capacity{&s.tables}).limitFills(snapshots, 0) {
		if f.Share() >= fullest.Share() {
			fullest = f
		}
	}
	return fullest, snapshots
}
