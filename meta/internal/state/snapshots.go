package state

import (
	"cmp"
	"errors"
	"maps"
	"math"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/proto"
)

// A snapshot of a volume is only a record; versions.go preserves what changes afterwards.
const (
	OpCreateSnapshot Op = 88 + iota
	OpReadySnapshot
	OpDeleteSnapshot
	OpFreeSnapshot
)

// Limits of snapshots.
const (
	MaxSnapshots       = 1 << 16 // in the cluster, including those that are being freed
	MaxVolumeSnapshots = 1 << 12
	MaxSnapshotRule    = 255 // bytes
)

// SnapshotPhase is where a snapshot is in its life. The numbers are in checkpoints.
type SnapshotPhase uint8

// The phases, in order.
const (
	SnapshotPending SnapshotPhase = 1 + iota // its data may not be durable yet, so it is hidden
	SnapshotReady
	SnapshotDeleted // hidden, but its data is intact, because clients may still read it
	SnapshotFreeing // it preserves nothing any more
)

// SnapshotInfo describes a snapshot. The state replaces it rather than change it.
type SnapshotInfo struct {
	ID     proto.SnapshotID
	Volume uint32
	Name   string
	Time   Time
	UUID   uuid.UUID
	Rule   string // of the schedule that took it; empty if a user did
	Phase  SnapshotPhase
	Short  *ShortFiles // nil: there are none
}

// snapshotTable holds the snapshots and what they preserve.
type snapshotTable struct {
	arenas  *arenas
	volumes *volumeTree

	last  proto.SnapshotID
	list  []*SnapshotInfo                   // by id
	lent  *atomic.Bool                      // a reader or a frozen copy may have list; see ownList
	named map[snapshotName]proto.SnapshotID // the pending and ready ones

	// preserving has the ids of each volume's snapshots that are not being freed, in order.
	preserving map[uint32][]proto.SnapshotID

	versions   slab[version, *version]
	byInode    uint32 // trie of versions
	bySnapshot uint32 // likewise
	copies     uint64 // frozen inodes

	closed []uint32 // volumes, in order; replaced by a change; see snapshotaccess.go
}

type snapshotName struct {
	volume uint32
	name   string
}

func newSnapshotTable() snapshotTable {
	return snapshotTable{
		lent: new(atomic.Bool), named: map[snapshotName]proto.SnapshotID{},
		preserving: map[uint32][]proto.SnapshotID{}, versions: newSlab[version](11),
	}
}

// lendList returns a list that no later change affects. Concurrent readers may call it.
func (t *snapshotTable) lendList() []*SnapshotInfo {
	t.lent.Store(true)
	return slices.Clip(t.list)
}

// ownList precedes any change of the list but an append.
func (t *snapshotTable) ownList() {
	if t.lent.Swap(false) {
		t.list = slices.Clone(t.list)
	}
}

func (t *snapshotTable) freeze() snapshotTable {
	frozen := *t
	frozen.list, frozen.named = t.lendList(), maps.Clone(t.named)
	frozen.versions, frozen.preserving = t.versions.freeze(), make(map[uint32][]proto.SnapshotID, len(t.preserving))
	for volume, ids := range t.preserving {
		frozen.preserving[volume] = slices.Clone(ids)
	}
	return frozen
}

func (t *snapshotTable) thaw() { t.versions.thaw() }

// preserves reports whether any snapshot needs the state from before a change.
func (t *snapshotTable) preserves() bool { return len(t.preserving) > 0 }

func (t *snapshotTable) versionCount() uint32 { return t.versions.live }
func (t *snapshotTable) copyCount() uint64    { return t.copies }
func (t *snapshotTable) dropCopy()            { t.copies-- }
func (t *snapshotTable) memory() uint64       { return t.versions.memory() }

func (t *take) snapshotID() proto.SnapshotID { return proto.SnapshotID(t.u32()) }

// CheckSnapshotName says why a name cannot be that of a snapshot.
func CheckSnapshotName(name string) error {
	switch {
	case name == "" || name == "." || name == "..":
		return errors.New(`the name of a snapshot must not be empty, "." or ".."`)
	case strings.ContainsAny(name, "/\x00"):
		return errors.New(`the name of a snapshot must not contain "/" or NUL`)
	case len(name) > proto.MaxName:
		return errors.New("the name of a snapshot must not be longer than 255 bytes")
	}
	return nil
}

func (c *CreateSnapshot) valid() bool {
	return CheckSnapshotName(c.Name) == nil && len(c.Rule) <= MaxSnapshotRule
}

// CreateSnapshot logs a pending snapshot of a volume as it is now, and answers with
// Result.Snapshot. Exists: the name belongs to Result.Snapshot. NotFound: the volume is gone.
// NoSpace: a limit is reached. Busy: see shortFiles, and MidRound unless Rule is MirrorRule.
// Below feature level 16, only the leader checks for a target inside the volume.
type CreateSnapshot struct {
	Volume uint32
	Name   string
	UUID   uuid.UUID
	Rule   string
	Now    Time
}

func (*CreateSnapshot) Op() Op                     { return OpCreateSnapshot }
func (c *CreateSnapshot) Encode(dst []byte) []byte { return encode(c, dst) }

func (c *CreateSnapshot) fields(f codec) codec {
	return f.u32(&c.Volume).text(&c.Name).uuid(&c.UUID).text(&c.Rule).time(&c.Now)
}

func (c *CreateSnapshot) apply(s *State) Result {
	if !c.valid() {
		return Result{Kind: proto.Invalid}
	}
	if taken, ok := s.SnapshotByName(c.Volume, c.Name); ok {
		return Result{Kind: proto.Exists, Snapshot: taken.ID}
	}
	table := &s.snapshots
	last := max(table.last, snapshotFloor(s.restore.Epoch))
	if !s.volumes.isLive(c.Volume) {
		return Result{Kind: proto.NotFound}
	}
	short, lengthsKnown := s.shortFiles(c.Volume)
	switch {
	case len(table.list) >= MaxSnapshots, len(table.preserving[c.Volume]) >= MaxVolumeSnapshots,
		last == math.MaxUint32, !(capacity{&s.tables}).roomWith(true, 0):
		return Result{Kind: proto.NoSpace}
	case !lengthsKnown, c.Rule != MirrorRule && s.mirrors.midRound(c.Volume, s.level >= 16):
		return Result{Kind: proto.Busy}
	}
	table.last = last + 1
	info := c.info(table.last, SnapshotPending)
	info.Short = short
	table.add(info)
	return Result{Snapshot: table.last}
}

func (c *CreateSnapshot) info(id proto.SnapshotID, phase SnapshotPhase) *SnapshotInfo {
	return &SnapshotInfo{ID: id, Volume: c.Volume, Name: c.Name, Time: c.Now, UUID: c.UUID, Rule: c.Rule, Phase: phase}
}

// ReadySnapshot shows a pending snapshot. NotFound: it has been deleted.
type ReadySnapshot struct{ ID proto.SnapshotID }

func (*ReadySnapshot) Op() Op                     { return OpReadySnapshot }
func (c *ReadySnapshot) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *ReadySnapshot) fields(f codec) codec     { return f.snapshot(&c.ID) }

func (c *ReadySnapshot) apply(s *State) Result {
	if info := s.snapshots.get(c.ID); info == nil || info.Phase > SnapshotReady {
		return Result{Kind: proto.NotFound}
	}
	s.snapshots.advance(c.ID, SnapshotReady)
	return Result{Snapshot: c.ID}
}

// DeleteSnapshot hides a snapshot and frees its name. NotFound: it has been freed. Busy: see HolderOf.
type DeleteSnapshot struct{ ID proto.SnapshotID }

func (*DeleteSnapshot) Op() Op                     { return OpDeleteSnapshot }
func (c *DeleteSnapshot) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *DeleteSnapshot) fields(f codec) codec     { return f.snapshot(&c.ID) }

func (c *DeleteSnapshot) apply(s *State) Result {
	if s.snapshots.get(c.ID) == nil {
		return Result{Kind: proto.NotFound}
	}
	if s.HolderOf(c.ID) != nil {
		return Result{Kind: proto.Busy}
	}
	s.snapshots.advance(c.ID, SnapshotDeleted)
	return Result{Snapshot: c.ID}
}

// add appends a snapshot with the highest id.
func (t *snapshotTable) add(info *SnapshotInfo) {
	if t.list = append(t.list, info); info.Phase != SnapshotFreeing {
		t.preserving[info.Volume] = append(t.preserving[info.Volume], info.ID)
	}
	if info.Phase <= SnapshotReady {
		t.named[snapshotName{info.Volume, info.Name}] = info.ID
	}
}

func (t *snapshotTable) index(id proto.SnapshotID) (int, bool) {
	return slices.BinarySearchFunc(t.list, id, func(s *SnapshotInfo, id proto.SnapshotID) int { return cmp.Compare(s.ID, id) })
}

// get returns nil if there is no such snapshot.
func (t *snapshotTable) get(id proto.SnapshotID) *SnapshotInfo {
	if i, ok := t.index(id); ok {
		return t.list[i]
	}
	return nil
}

// advance moves a snapshot to a phase, unless it has reached it.
func (t *snapshotTable) advance(id proto.SnapshotID, phase SnapshotPhase) {
	i, _ := t.index(id)
	info := *t.list[i]
	if info.Phase >= phase {
		return
	}
	if info.Phase <= SnapshotReady && phase > SnapshotReady {
		delete(t.named, snapshotName{info.Volume, info.Name})
	}
	t.ownList()
	info.Phase = phase
	if t.list[i] = &info; phase != SnapshotFreeing {
		return
	}
	at, _ := slices.BinarySearch(t.preserving[info.Volume], id)
	rest := slices.Delete(t.preserving[info.Volume], at, at+1)
	if t.preserving[info.Volume] = rest; len(rest) == 0 {
		delete(t.preserving, info.Volume)
	}
}

// Snapshots lists the snapshots of all volumes and phases, by id. The result stays valid and must
// not be modified.
func (s *State) Snapshots() []*SnapshotInfo { return s.snapshots.lendList() }

// SnapshotsOf lists the pending and ready snapshots of a volume, by id.
func (s *State) SnapshotsOf(volume uint32) (list []*SnapshotInfo) {
	return s.snapshots.ofVolume(volume)
}

func (t *snapshotTable) ofVolume(volume uint32) (list []*SnapshotInfo) {
	for _, id := range t.preserving[volume] {
		if info := t.get(id); info.Phase <= SnapshotReady {
			list = append(list, info)
		}
	}
	return list
}

// SnapshotByID finds a snapshot in any phase.
func (s *State) SnapshotByID(id proto.SnapshotID) (*SnapshotInfo, bool) {
	info := s.snapshots.get(id)
	return info, info != nil
}

// SnapshotByName finds a pending or ready snapshot.
func (s *State) SnapshotByName(volume uint32, name string) (*SnapshotInfo, bool) {
	return s.SnapshotByID(s.snapshots.named[snapshotName{volume, name}]) // no snapshot has the id 0
}

// HasSnapshots reports whether a volume has a pending or ready snapshot.
func (s *State) HasSnapshots(volume uint32) bool { return s.snapshots.hasAny(volume) }

func (t *snapshotTable) hasAny(volume uint32) bool {
	return t.newest(volume, func(info *SnapshotInfo) bool { return info.Phase <= SnapshotReady }) != nil
}

// newest returns the newest snapshot of a volume that matches and is not being freed, or nil.
func (t *snapshotTable) newest(volume uint32, match func(*SnapshotInfo) bool) *SnapshotInfo {
	for _, id := range slices.Backward(t.preserving[volume]) {
		if info := t.get(id); match(info) {
			return info
		}
	}
	return nil
}

// holdsSnapshots reports whether an entry is the root of a volume that has snapshots. It cannot be
// removed, because no path would lead to them.
func (t *tables) holdsSnapshots(l *location) bool {
	if !t.snapshots.preserves() {
		return false
	}
	volume := t.volume(l.inode)
	return volume != t.volume(l.dir) && t.snapshots.hasAny(volume)
}

// GrowingIn lists the named files of a volume that are under construction. A snapshot needs their
// lengths.
func (s *State) GrowingIn(volume uint32) (files []proto.InodeID) {
	s.inodeTrie().walk(s.growing, 0, func(slot uint32) bool {
		if s.nlink(slot) > 0 && s.volumes.encloses(volume, s.volume(slot)) {
			files = append(files, s.inodeID(slot))
		}
		return true
	})
	return files
}

// A restore must not issue the ids of the history that it gives up, because clients may still have
// files of those snapshots open. It skips many, and at least as many as seconds have passed since
// 2025, which keeps two restores of one backup apart.
const (
	snapshotsLost      = 1 << 20
	snapshotClockStart = 1_735_689_600
)

func snapshotFloor(restored proto.Epoch) proto.SnapshotID {
	return proto.SnapshotID(min(max(restored.Start()/1000, snapshotClockStart)-snapshotClockStart, math.MaxInt32))
}

// skipIDs runs once for each restore from feature level 10 on. Below it, the counter is not stored.
func (t *snapshotTable) skipIDs() { t.last += min(snapshotsLost, math.MaxUint32-t.last) }
