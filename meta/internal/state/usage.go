package state

import (
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"

	"github.com/distrifs/distrifs/proto"
)

// Usage is counted per volume, and within it per user and group. A volume's counters include the
// volumes nested in it. They are derived, so a checkpoint does not have them.
//
// An editor calls meter before it changes an inode's charge. The counters get the difference when
// another inode is metered or the command ends, so the states in between do not matter.

// Usage is an amount of inodes and bytes. Bytes are st_blocks of regular files, times 512.
type Usage struct{ Inodes, Bytes uint64 }

func (u Usage) plus(v Usage) Usage { return Usage{u.Inodes + v.Inodes, u.Bytes + v.Bytes} }

// Scope selects the inodes of a volume that a counter or a quota covers.
type Scope uint8

// The scopes. Their numbers are in the log and on the wire.
const (
	ScopeVolume Scope = iota // all of them
	ScopeUser
	ScopeGroup
	ScopeTotal     // their bytes, and what the volume retains; from feature level 13
	ScopeEveryUser // counts nothing, but gives its limits to the users who have none; likewise
)

// Account names a counter, and the quota on it.
type Account struct {
	Volume uint32
	Scope  Scope
	ID     uint32 // of the user or group; otherwise 0
}

// Payer is the volume, user and group that an inode is charged to.
type Payer struct{ Volume, UID, GID uint32 }

// Tree counts the inodes of a volume that have a name, as a walk would.
type Tree struct {
	Files, Directories   uint64 // files are everything else
	Bytes, ApparentBytes uint64
}

// add adds another tree once, or with sign -1 takes it off.
func (t *Tree) add(u Tree, sign int64) {
	n := uint64(sign)
	*t = Tree{t.Files + n*u.Files, t.Directories + n*u.Directories, t.Bytes + n*u.Bytes, t.ApparentBytes + n*u.ApparentBytes}
}

// charge is what one inode adds to the counters.
type charge struct {
	Payer
	Usage
	tree     Tree
	retained Retained
	weight   uint64 // see memory.go
}

func (c *charge) add(d charge, sign int64) {
	c.Usage = c.plus(Usage{uint64(sign) * d.Inodes, uint64(sign) * d.Bytes})
	c.tree.add(d.tree, sign)
	c.retained.add(d.retained, sign)
	c.weight += uint64(sign) * d.weight
}

// volumeUsage holds the counters of a volume. Its maps have no zero values.
type volumeUsage struct {
	total         Usage
	tree          Tree
	retained      Retained
	users, groups map[uint32]Usage
}

func (v *volumeUsage) isEmpty() bool { return v.total == Usage{} && v.retained == Retained{} }

// usageTable owns the counters. It is not part of a frozen copy.
type usageTable struct {
	volumes *volumeTree
	inodes  interface {
		chargeOf(slot uint32) charge
		noteChange(slot uint32, lost bool)
	}

	counters map[uint32]*volumeUsage // by volume, except empty ones; nil while a checkpoint is loaded
	weights  weights
	metered  uint32        // slot of the inode whose charge may have changed; 0: none
	before   charge        // what the counters have of it
	changed  []changedFile // by the present command
}

func newUsageTable() usageTable {
	return usageTable{counters: map[uint32]*volumeUsage{}, weights: newWeights()}
}

// chargeOf returns an inode's charge. One that never had a name counts only with its bytes, so
// that reserved inodes are free. A frozen copy has a weight, and otherwise counts through its version.
func (t *tables) chargeOf(slot uint32) charge {
	n := t.inodes.get(slot)
	if n.mode == 0 {
		return charge{}
	}
	owner := t.owner(n)
	c := charge{Payer: Payer{owner.volume, owner.uid, owner.gid}}
	count, names, values := retention{t}.xattrTotals(slot)
	xattrs := uint64(names + values)
	if c.weight = (gauge{t}).weigh(slot) + xattrs + uint64(count)*xattrWeight; n.frozen() {
		return c
	}
	bytes := t.chargedBytes(slot)
	if t.trash.isKept(slot) {
		c.retained.Trash = bytes + xattrs
		if n.isDir() {
			c.retained.Pinned = xattrs
		}
		return c
	}
	if c.Bytes, c.retained.Xattrs = bytes, xattrs; n.nlink != unnamed {
		c.Inodes = 1
	}
	switch {
	case t.nlink(slot) == 0:
	case n.isDir():
		c.tree = Tree{Directories: 1}
	default:
		c.tree = Tree{Files: 1, Bytes: c.Bytes, ApparentBytes: t.size(n)}
	}
	return c
}

func (t *tables) chargedBytes(slot uint32) uint64 {
	n := t.inodes.get(slot)
	if n.kind() != typeFile {
		return 0
	}
	blocks := t.usedBlocks(slot)
	if blocks == 0 {
		blocks = t.fileBlocks(n)
	}
	return blocks * 512
}

// meter notes the charge of an inode that is about to change.
func (t *usageTable) meter(slot uint32) {
	if t.metered != slot && t.counters != nil {
		t.settle()
		t.metered, t.before = slot, t.inodes.chargeOf(slot)
	}
}

// settle brings the counters up to date.
func (t *usageTable) settle() {
	if t.metered == 0 {
		return
	}
	change := t.inodes.chargeOf(t.metered)
	if is, was := change.Bytes+change.retained.Trash, t.before.Bytes+t.before.retained.Trash; is != was {
		t.inodes.noteChange(t.metered, is < was)
	}
	if t.metered = 0; change.Payer != t.before.Payer {
		t.count(change)
		change = charge{Payer: t.before.Payer}
	}
	change.add(t.before, -1) // it may wrap around, which adding it to a counter undoes
	t.count(change)
}

// changedFile is a file whose newest version may have to be counted again.
type changedFile struct {
	slot uint32
	lost bool // it may have given up data; otherwise it has only grown
}

func (t *usageTable) noteChange(f changedFile) {
	// A reflink alternates between two files.
	if t.counters != nil && !slices.Contains(t.changed[max(0, len(t.changed)-4):], f) {
		t.changed = append(t.changed, f)
	}
}

// takeChanges returns the changed files, which stay valid until the next is noted.
func (t *usageTable) takeChanges() (changed []changedFile) {
	changed, t.changed = t.changed, t.changed[:0]
	return changed
}

// count adds a charge.
func (t *usageTable) count(c charge) {
	if t.counters == nil {
		return
	}
	t.weights.add(c.Payer, c.weight)
	if c == (charge{Payer: c.Payer, weight: c.weight}) {
		return
	}
	to := t.counters
	for id := range t.volumes.outward(c.Volume) {
		v := needUsage(to, id)
		v.tree.add(c.tree, 1)
		v.retained.add(c.retained, 1)
		if c.Usage != (Usage{}) {
			addTo(v.users, c.UID, c.Usage)
			addTo(v.groups, c.GID, c.Usage)
			v.total = v.total.plus(c.Usage)
		}
		if v.isEmpty() {
			delete(to, id)
		}
	}
}

func needUsage(in map[uint32]*volumeUsage, id uint32) *volumeUsage {
	v := in[id]
	if v == nil {
		v = &volumeUsage{users: map[uint32]Usage{}, groups: map[uint32]Usage{}}
		in[id] = v
	}
	return v
}

func addTo(counters map[uint32]Usage, id uint32, by Usage) {
	if sum := counters[id].plus(by); sum == (Usage{}) {
		delete(counters, id)
	} else {
		counters[id] = sum
	}
}

// nest adds the counters of a volume to those of a new one that encloses it.
func (t *usageTable) nest(outer, inner uint32) {
	t.settle()
	from := t.counters[inner]
	if from == nil {
		return
	}
	to := needUsage(t.counters, outer)
	to.total = to.total.plus(from.total)
	to.tree.add(from.tree, 1)
	to.retained.add(from.retained, 1)
	for id, u := range from.users {
		addTo(to.users, id, u)
	}
	for id, u := range from.groups {
		addTo(to.groups, id, u)
	}
}

// unnest takes the counters of a volume off those of one that it leaves.
func (t *usageTable) unnest(outer, inner uint32) {
	t.settle()
	from, to := t.counters[inner], t.counters[outer]
	if from == nil {
		return
	}
	to.tree.add(from.tree, -1)
	to.retained.add(from.retained, -1)
	for id, u := range from.users {
		addTo(to.users, id, Usage{-u.Inodes, -u.Bytes})
	}
	for id, u := range from.groups {
		addTo(to.groups, id, Usage{-u.Inodes, -u.Bytes})
	}
	if to.total = to.total.plus(Usage{-from.total.Inodes, -from.total.Bytes}); to.isEmpty() {
		delete(t.counters, outer)
	}
}

// countUsage computes the counters from the inodes and their versions.
func (t *tables) countUsage() (map[uint32]*volumeUsage, weights) {
	byOwner := make([]charge, t.owners.length)
	for slot := uint32(1); slot < t.inodes.length; slot = t.inodes.next(slot) {
		if c := t.chargeOf(slot); c != (charge{Payer: c.Payer}) {
			sum := &byOwner[t.ownerNumber(t.inodes.get(slot))]
			sum.Payer = c.Payer
			sum.add(c, 1)
		}
	}
	fresh := newUsageTable()
	fresh.volumes = &t.volumes
	for _, sum := range byOwner {
		fresh.count(sum)
	}
	t.snapshots.allVersions(func(_ uint32, v *version) {
		held, _ := retention{t}.heldBy(v)
		fresh.count(heldCharge(v, held))
	})
	t.trash.eachCharge(fresh.count)
	return fresh.counters, fresh.weights
}

// Usage returns a counter.
func (s *State) Usage(a Account) Usage { return s.usage.of(a) }

func (t *usageTable) of(a Account) Usage {
	switch v := t.counters[a.Volume]; {
	case v == nil || a.Scope == ScopeEveryUser:
		return Usage{}
	case a.Scope == ScopeTotal:
		return Usage{Bytes: v.total.Bytes + v.retained.Sum()}
	case a.Scope == ScopeUser:
		return v.users[a.ID]
	case a.Scope == ScopeGroup:
		return v.groups[a.ID]
	default:
		return v.total
	}
}

// Tree counts what has a name in a volume and those nested in it.
func (s *State) Tree(volume uint32) Tree {
	if v := s.usage.counters[volume]; v != nil {
		return v.tree
	}
	return Tree{}
}

// Retained returns what a volume and those nested in it keep beside their files' data.
func (s *State) Retained(volume uint32) Retained { return s.usage.retained(volume) }

func (t *usageTable) retained(volume uint32) Retained {
	if v := t.counters[volume]; v != nil {
		return v.retained
	}
	return Retained{}
}

// Accounts yields the counters of a volume that are not zero, in no order.
func (s *State) Accounts(volume uint32) iter.Seq2[Account, Usage] {
	return s.usage.accounts(volume)
}

func (t *usageTable) accounts(volume uint32) iter.Seq2[Account, Usage] {
	return func(yield func(Account, Usage) bool) {
		v := t.counters[volume]
		if v == nil || !yield(Account{Volume: volume}, v.total) {
			return
		}
		for i, counters := range []map[uint32]Usage{v.users, v.groups} {
			for id, u := range counters {
				if !yield(Account{volume, ScopeUser + Scope(i), id}, u) {
					return
				}
			}
		}
	}
}

// Charge returns who pays for an inode, and how much.
func (s *State) Charge(ino proto.InodeID) (Payer, Usage, proto.Kind) {
	slot, ok := s.inode(ino)
	if !ok {
		return Payer{}, Usage{}, proto.Stale
	}
	c := s.chargeOf(slot)
	return c.Payer, c.Usage, proto.OK
}

// AuditedSnapshot is Snapshot, and also returns a check that the counters were right at that moment.
// The check takes the state that was loaded from the snapshot, which has counted afresh.
func (s *State) AuditedSnapshot() (*Snapshot, func(loaded *State) error) {
	kept, checkTrash := s.usage.cloneCounters(), s.trash.audit()
	return s.Snapshot(), func(loaded *State) error {
		return errors.Join(compareUsage(kept, loaded.usage.counters), checkTrash(&loaded.trash))
	}
}

func (t *usageTable) cloneCounters() map[uint32]*volumeUsage {
	clone := make(map[uint32]*volumeUsage, len(t.counters))
	for id, v := range t.counters {
		clone[id] = &volumeUsage{v.total, v.tree, v.retained, maps.Clone(v.users), maps.Clone(v.groups)}
	}
	return clone
}

// adopt gives the table of a frozen copy the counters of the original.
func (t *usageTable) adopt(original *usageTable) {
	t.counters, t.weights = original.cloneCounters(), original.weights.clone()
}

// checkUsage compares the counters that quotas rely on with a fresh count.
func (t *tables) checkUsage() error {
	counters, weights := t.countUsage()
	if err := compareUsage(t.usage.counters, counters); err != nil {
		return err
	}
	if kept := t.usage.weights; !maps.Equal(kept.users, weights.users) || !maps.Equal(kept.volumes, weights.volumes) {
		return errors.New("the memory of a user or a volume is counted wrongly")
	}
	return nil
}

func (s *State) auditUsage(fail failFunc) {
	if err := s.checkUsage(); err != nil {
		fail("%v", err)
	}
}

// compareUsage describes the first volume whose counters differ from recomputed ones.
func compareUsage(kept, counted map[uint32]*volumeUsage) error {
	for id, c := range counted {
		switch k := kept[id]; {
		case k == nil || k.total != c.total || k.tree != c.tree:
			return fmt.Errorf("the usage of volume %d is counted wrongly: it has %d inodes and %d bytes", id, c.total.Inodes, c.total.Bytes)
		case k.retained != c.retained:
			return fmt.Errorf("volume %d is counted to retain %+v bytes, but retains %+v", id, k.retained, c.retained)
		case !maps.Equal(k.users, c.users) || !maps.Equal(k.groups, c.groups):
			return fmt.Errorf("the usage of a user or group in volume %d is counted wrongly", id)
		}
	}
	if len(kept) != len(counted) {
		return fmt.Errorf("usage is counted for %d empty volumes", len(kept)-len(counted))
	}
	return nil
}
