package state

import (
	"bytes"
	"encoding/hex"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"path"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
)

var trashSeeds = flag.Uint64("trash.seeds", 25, "histories in TestTrashAgainstAModel")

func newTrashFixture(t *testing.T) *fixture {
	f := newFixture(t)
	f.ok(&RaiseFeatureLevel{Level: 10})
	f.ok(&SetAttr{Header: f.header(root), Inode: top, Set: SetMode, Mode: 0o777})
	f.ok(&SetTrash{TrashSetting: TrashSetting{Keep: time.Hour}})
	return f
}

// trashName unlinks a name, and returns the id that its entry has if there is one.
func (f *fixture) trashName(cred Cred, dir proto.InodeID, name string) TrashID {
	f.t.Helper()
	isDir := f.attr(f.lookup(dir, name)).Mode&typeMask == typeDir
	ino := f.ok(&Unlink{Header: f.header(cred), Parent: dir, Name: []byte(name), Dir: isDir}).Inode
	return TrashID{ino, f.trash.last}
}

func (f *fixture) reapOrphans() {
	c := &Reap{}
	f.EachOrphan(func(ino proto.InodeID) bool { c.Inodes = append(c.Inodes, ino); return true })
	f.ok(c)
}

// addChunk makes a file one committed chunk longer, unless its flags forbid that.
func (f *fixture) addChunk(ino proto.InodeID) {
	index := f.attr(ino).Size / testChunk
	if r := f.Apply(0, &AssignChunks{Header: f.header(root), Inode: ino, First: index, Chains: [][]proto.NodeID{{1, 2, 3}}}); r.Kind == proto.OK {
		f.ok(&Commit{Header: f.header(root), Inode: ino, Size: (index + 1) * testChunk, Chunks: []proto.ChunkID{r.Chunks[0].ID}, Mtime: f.now})
	}
}

func (f *fixture) listTrash(cred Cred, name string) []TrashEntry {
	sn := f.State.Snapshot()
	defer sn.Release()
	return slices.Collect(sn.Trash(TrashQuery{Top: top, Path: strings.FieldsFunc(name, func(r rune) bool { return r == '/' }), Cred: cred}))
}

// contentOf describes what a restore must bring back of an inode.
func (f *fixture) contentOf(ino proto.InodeID) string {
	a := f.attr(ino)
	text := fmt.Sprintf("%o %d:%d %d %v", a.Mode, a.UID, a.GID, a.Size, a.Mtime)
	f.FileChunks(ino, 0, 99, func(c Chunk) bool {
		if c.Committed {
			text += fmt.Sprint(" ", c.ID)
		}
		return true
	})
	return text
}

// namesBelow maps the paths below a directory to their inodes.
func (f *fixture) namesBelow(dir proto.InodeID, prefix string, into map[string]proto.InodeID) map[string]proto.InodeID {
	into[prefix] = dir
	f.ReadDir(dir, 0, func(e DirEntry) bool {
		f.namesBelow(e.Inode, path.Join(prefix, string(e.Name)), into)
		return true
	})
	return into
}

func (f *fixture) treeOf(dir proto.InodeID) map[string]string {
	tree := map[string]string{}
	for name, ino := range f.namesBelow(dir, "/", map[string]proto.InodeID{}) {
		tree[name] = fmt.Sprint(ino.Slot()&(1<<31-1), f.attr(ino).Nlink, " ", f.contentOf(ino))
	}
	return tree
}

// trashModel follows a random history. It knows the entries that the trash must have.
type trashModel struct {
	*fixture
	clock     modelClock
	random    *rand.Rand
	entries   []modelEntry
	unnamed   map[proto.InodeID]string // contents of the inodes that have lost their last name
	snapshots map[proto.InodeID]map[string]string
	restored  int
}

type modelEntry struct {
	TrashID
	parent proto.InodeID
	name   string
}

func (m *trashModel) pick(dirs bool) proto.InodeID {
	names := m.namesBelow(top, "/", map[string]proto.InodeID{})
	var list []proto.InodeID
	for _, name := range slices.Sorted(maps.Keys(names)) {
		if isDir := m.attr(names[name]).Mode&typeMask == typeDir; isDir || !dirs {
			list = append(list, names[name])
		}
	}
	return list[m.random.IntN(len(list))]
}

// removing applies a command that may remove a name.
func (m *trashModel) removing(c Command, dir proto.InodeID, name string, removed func(Result) proto.InodeID) {
	ino, content, setting := m.lookup(dir, name), "", TrashSetting{}
	if ino != 0 {
		content = m.contentOf(ino)
		setting, _ = m.TrashSetting(m.attr(ino).Volume)
	}
	if r := m.Apply(0, c); r.Kind != proto.OK || ino == 0 || removed(r) != ino {
		return
	}
	if m.attr(ino).Nlink == 0 {
		m.unnamed[ino] = content
	}
	if setting.Keep > 0 || m.anchors(ino) {
		m.entries = append(m.entries, modelEntry{TrashID{ino, m.trash.last}, dir, name})
	}
}

// anchors reports whether an inode must have an entry, because others were in it.
func (m *trashModel) anchors(ino proto.InodeID) bool {
	return m.level >= 12 && slices.ContainsFunc(m.entries, func(e modelEntry) bool { return e.parent == ino })
}

func (m *trashModel) step() {
	name, other := string(rune('a'+m.random.IntN(3))), string(rune('a'+m.random.IntN(3)))
	dir, ino := m.pick(true), m.pick(false)
	h := m.header([]Cred{root, root, alice}[m.random.IntN(3)])
	switch n := m.random.IntN(100); {
	case n < 22:
		c := &Make{Header: h, Parent: dir, Name: []byte(name), Mode: []uint32{typeDir, typeFile, typeFile, typeFIFO}[n%4] | 0o777}
		if c.Mode&typeMask == typeFile {
			c.Chain = []proto.NodeID{1, 2, 3}
		}
		m.Apply(0, c)
	case n < 27:
		m.Apply(0, &Link{Header: h, Inode: ino, Parent: dir, Name: []byte(name)})
	case n < 33:
		m.addChunk(ino)
	case n < 55:
		m.removing(&Unlink{Header: h, Parent: dir, Name: []byte(name), Dir: n%2 == 0}, dir, name, func(r Result) proto.InodeID { return r.Inode })
	case n < 63:
		c := &Rename{Header: h, Parent: m.pick(true), Name: []byte(other), NewParent: dir, NewName: []byte(name)}
		m.removing(c, dir, name, func(r Result) proto.InodeID { return r.Replaced })
	case n < 70:
		m.reapOrphans()
	case n < 85 && len(m.entries) > 0:
		i := m.random.IntN(len(m.entries))
		if e := m.entries[i]; n%3 > 0 {
			dir, name = e.parent, e.name
		}
		m.untrash(i, &Untrash{Header: h, Entry: m.entries[i].TrashID, Parent: dir, Name: []byte(name)})
	case n < 87 && len(m.entries) > 0:
		i := m.random.IntN(len(m.entries))
		m.ok(&DropTrash{Entries: []TrashID{m.entries[i].TrashID, m.entries[i].TrashID}})
		if !m.anchors(m.entries[i].Inode) {
			m.entries = slices.Delete(m.entries, i, i+1)
		}
	case n < 89:
		m.Apply(0, &MakeVolume{Directory: dir})
	case n < 91:
		m.ok(&SetTrash{m.attr(dir).Volume, TrashSetting{Keep: time.Duration(m.random.IntN(4)) * time.Hour}})
	case n < 94 && ino != top:
		m.Apply(0, &SetFlags{Header: h, Inode: ino, Flags: []proto.InodeFlags{0, 0, proto.Immutable, proto.AppendOnly}[m.random.IntN(4)]})
	case n < 96:
		v, _ := m.VolumeOf(dir)
		id := m.ok(&CreateSnapshot{Volume: v.ID, Name: fmt.Sprint(m.now.Nsec), Now: m.now}).Snapshot
		m.ok(&ReadySnapshot{ID: id})
		m.snapshots[proto.SnapshotInode(v.Root, id)] = m.treeOf(v.Root)
	case n < 98 && len(m.snapshots) > 0:
		m.dropSnapshot(slices.Sorted(maps.Keys(m.snapshots))[m.random.IntN(len(m.snapshots))])
	default:
		m.State = reload(m.t, m.State)
	}
}

func (m *trashModel) dropSnapshot(root proto.InodeID) {
	m.ok(&DeleteSnapshot{ID: root.Snapshot()})
	for _, left := m.SnapshotByID(root.Snapshot()); left; _, left = m.SnapshotByID(root.Snapshot()) {
		m.ok(&FreeSnapshot{ID: root.Snapshot()})
	}
	delete(m.snapshots, root)
}

func (m *trashModel) untrash(i int, c *Untrash) {
	before, kind := m.lookup(c.Parent, string(c.Name)), m.CheckUntrash(c)
	if m.want(kind, c); kind != proto.OK {
		return
	}
	ino := c.Entry.Inode
	if before != 0 || m.lookup(c.Parent, string(c.Name)) != ino {
		m.t.Fatalf("%+v: the name led to %v before, and does not lead to the entry now", c, before)
	}
	if want, ok := m.unnamed[ino]; ok && m.contentOf(ino) != want {
		m.t.Fatalf("%v came back as %s, and was %s", ino, m.contentOf(ino), want)
	}
	delete(m.unnamed, ino)
	m.entries = slices.Delete(m.entries, i, i+1)
	m.restored++
}

func (m *trashModel) compare() {
	paths := map[proto.InodeID]string{}
	for name, ino := range m.namesBelow(top, "/", map[string]proto.InodeID{}) {
		paths[ino] = name
	}
	var want, got []string
	for _, e := range slices.Backward(m.entries) { // a directory's entry is newer than those in it
		if dir, reachable := paths[e.parent]; reachable {
			paths[e.Inode] = path.Join(dir, e.name)
			want = append(want, fmt.Sprint(e.TrashID, paths[e.Inode]))
		}
	}
	listed := m.listTrash(root, "/")
	for _, e := range slices.Backward(listed) {
		if m.level >= 12 || !strings.Contains(e.Path, "lost+found-") {
			got = append(got, fmt.Sprint(e.TrashID, "/"+e.Path))
		}
	}
	if count, _ := m.TrashUsage(0); !slices.Equal(got, want) || count != uint64(len(m.entries)) || len(listed) != len(m.entries) {
		m.t.Fatalf("the trash lists %v of %d entries, want %v of %d", got, count, want, len(m.entries))
	}
	for root, want := range m.snapshots {
		if got := m.treeOf(root); !maps.Equal(got, want) {
			m.t.Fatalf("snapshot %d is\n%v\nand was\n%v", root.Snapshot(), got, want)
		}
	}
}

// removeTree removes everything below a directory, and returns how to restore it.
func (m *trashModel) removeTree(dir proto.InodeID) (undo []*Untrash) {
	names := m.namesBelow(dir, "/", map[string]proto.InodeID{})
	for _, ino := range names {
		m.Apply(0, &SetFlags{Header: m.header(root), Inode: ino})
		m.ok(&SetTrash{m.attr(ino).Volume, TrashSetting{Keep: time.Hour}})
	}
	for _, name := range slices.Backward(slices.Sorted(maps.Keys(names))[1:]) {
		parent, base := names[path.Dir(name)], path.Base(name)
		undo = append(undo, &Untrash{Header: m.header(root), Entry: m.trashName(root, parent, base), Parent: parent, Name: []byte(base), Refill: true})
	}
	slices.Reverse(undo)
	return undo
}

func TestTrashAgainstAModel(t *testing.T) {
	testsize.Exhaustive(t)
	restored := 0
	for seed := range uint64(testsize.Seeds(t, 5, int(*trashSeeds))) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			m := &trashModel{
				fixture: newTrashFixture(t), random: rand.New(rand.NewPCG(seed, 0)),
				unnamed: map[proto.InodeID]string{}, snapshots: map[proto.InodeID]map[string]string{},
			}
			if seed%4 > 0 {
				m.ok(&RaiseFeatureLevel{Level: 12})
			}
			if seed%4 > 1 {
				m.ok(&RaiseFeatureLevel{Level: AgesLevel})
			}
			for range 400 {
				m.passTime()
				m.step()
				m.disturb()
				m.compare()
			}
			for _, root := range slices.Sorted(maps.Keys(m.snapshots)) {
				m.dropSnapshot(root)
			}
			m.now.Sec += 10 * 365 * 24 * 3600 // past all steps: a refilled directory gets its earliest time
			before, used := m.treeOf(top), m.Usage(Account{})
			undo := m.removeTree(top)
			m.reapOrphans()
			if m.State = reload(t, m.State); m.Usage(Account{}) != (Usage{Inodes: 1}) {
				t.Errorf("%+v of %+v are charged with everything in the trash", m.Usage(Account{}), used)
			}
			for _, c := range undo {
				m.ok(c)
			}
			if after := m.treeOf(top); !maps.Equal(after, before) {
				t.Fatalf("restored\n%v\nwant\n%v", after, before)
			}
			m.State = reload(t, m.State)
			m.removeTree(top)
			m.reapOrphans()
			later := m.clock.ages.Observe(m.State, nil).After(4 * time.Hour)
			for due := later.DueTrash(m.State); len(due) > 0; due = later.DueTrash(m.State) {
				m.ok(&DropTrash{Entries: due})
			}
			if s := reload(t, m.State).Stats(); s.Files+s.Others+s.Orphans+s.Chunks != 0 || s.Directories != 1 || len(m.trash.queues)+len(m.trash.children) != 0 {
				t.Errorf("after all has expired: %+v, %v", s, m.trash.queues)
			}
			restored += m.restored
		})
	}
	if restored == 0 {
		t.Error("nothing was restored")
	}
}

func TestTrashShowsUsersOnlyTheirOwn(t *testing.T) {
	f := newTrashFixture(t)
	carol := Cred{UID: 1002, GID: 102}
	shared, private := f.make(root, top, "shared", typeDir|0o777), f.make(bob, top, "private", typeDir|0o777)
	f.make(alice, shared, "alices", typeFile|0o600)
	f.make(alice, private, "lent", typeFile|0o644)
	byBob, lent := f.trashName(bob, shared, "alices"), f.trashName(alice, private, "lent")
	f.ok(&SetAttr{Header: f.header(bob), Inode: private, Set: SetMode, Mode: 0o700})
	f.reapOrphans()
	for want, cred := range map[string]Cred{"shared/alices": alice, "shared/alices private/lent": bob, "": carol} {
		var got []string
		for _, e := range f.listTrash(cred, "/") {
			got = append(got, e.Path)
		}
		if strings.Join(got, " ") != want {
			t.Errorf("user %d sees %q, want %q", cred.UID, got, want)
		}
	}
	untrash := func(cred Cred, id TrashID, dir proto.InodeID) *Untrash {
		return &Untrash{Header: f.header(cred), Entry: id, Parent: dir, Name: []byte("back")}
	}
	f.want(proto.NotFound, untrash(carol, byBob, shared))
	f.want(proto.NotFound, untrash(alice, lent, shared))
	f.want(proto.Access, untrash(alice, byBob, private))
	refill := untrash(bob, byBob, private)
	refill.Refill = true
	f.want(proto.Invalid, refill)
	f.ok(untrash(bob, byBob, private))
	f.want(proto.Exists, untrash(bob, lent, private))
	if a := f.attr(byBob.Inode); a.UID != alice.UID || a.Mode != typeFile|0o600 {
		t.Errorf("restored as %+v", a)
	}
}

func TestTrashStaysInItsVolume(t *testing.T) {
	f := newTrashFixture(t)
	older, later := f.make(root, top, "older", typeDir|0o777), f.make(root, top, "later", typeDir|0o777)
	f.ok(&MakeVolume{Directory: older})
	f.make(root, later, "f", typeFile)
	f.make(root, older, "g", typeFile)
	outer, inner := f.trashName(root, later, "f"), f.trashName(root, older, "g")
	nested := f.make(root, later, "nested", typeDir)
	f.ok(&MakeVolume{Directory: nested})
	volume := f.trashName(root, later, "nested")
	f.ok(&MakeVolume{Directory: later})
	f.want(proto.CrossDevice, &Untrash{Entry: volume, Parent: older, Name: []byte("nested")})
	f.ok(&Untrash{Entry: volume, Parent: later, Name: []byte("nested")})
	f.want(proto.CrossDevice, &Untrash{Entry: inner, Parent: top, Name: []byte("g")})
	f.want(proto.CrossDevice, &Untrash{Entry: outer, Parent: older, Name: []byte("f")})
	f.ok(&Untrash{Entry: outer, Parent: later, Name: []byte("f")})
	if f.MayUseTrash(inner, root, f.attr(later).Volume) || !f.MayUseTrash(inner, root, f.attr(older).Volume) {
		t.Error("an entry is not confined to its volume")
	}
	reload(t, f.State)
}

func TestTrashExpiresOldestFirst(t *testing.T) {
	f := newTrashFixture(t)
	var ids []TrashID
	for range 4 {
		f.addChunk(f.make(root, top, "f", typeFile))
		ids = append(ids, f.trashName(root, top, "f"))
		f.now.Sec += 600
	}
	f.reapOrphans()
	now := time.Unix(f.now.Sec, 0)
	due := func(at time.Time, want []TrashID) {
		t.Helper()
		if got := f.DueTrash(at); !slices.Equal(got, want) {
			t.Errorf("due are %v, want %v", got, want)
		}
	}
	due(now, nil)
	due(now.Add(35*time.Minute), ids[:2])
	f.ok(&SetTrash{TrashSetting: TrashSetting{Keep: time.Hour, Max: 3 * testChunk}})
	due(now, ids[:1])
	oversized := f.make(root, top, "f", typeFile)
	for range 4 {
		f.addChunk(oversized)
	}
	f.trashName(root, top, "f")
	f.reapOrphans()
	due(now, ids[:1])
	f.ok(&SetTrash{})
	due(now, ids)
	if freed := f.ok(&DropTrash{Entries: ids}).Freed; len(freed) != len(ids) {
		t.Errorf("freed %v", freed)
	}
}

func TestOpenFileOutlivesAPurge(t *testing.T) {
	f := newTrashFixture(t)
	ino := f.make(root, top, "f", typeFile)
	f.addChunk(ino)
	if r := f.ok(&DropTrash{Entries: []TrashID{f.trashName(root, top, "f")}}); len(r.Freed) > 0 || f.attr(ino).Size != testChunk {
		t.Errorf("a purge has freed an orphan that was not reaped: %+v", r)
	}
}

func TestFlagsRefuseChanges(t *testing.T) {
	for _, flags := range []proto.InodeFlags{proto.Immutable, proto.AppendOnly} {
		f := newTrashFixture(t)
		dir, file := f.make(alice, top, "d", typeDir|0o777), f.make(alice, top, "f", typeFile|0o666)
		f.make(root, dir, "x", typeFile)
		f.make(root, top, "other", typeFile)
		f.ok(&SetXattr{Inode: file, Name: []byte("user.a")})
		for _, ino := range []proto.InodeID{dir, file} {
			f.want(proto.NotPermitted, &SetFlags{Header: f.header(alice), Inode: ino, Flags: flags})
			f.want(proto.NotSupported, &SetFlags{Inode: ino, Flags: 1})
			f.ok(&SetFlags{Inode: ino, Flags: flags})
		}
		f.State = reload(t, f.State)
		for _, c := range []Command{
			&Unlink{Parent: top, Name: []byte("f")},
			&Unlink{Parent: dir, Name: []byte("x")},
			&Rename{Parent: top, Name: []byte("d"), NewParent: top, NewName: []byte("new")},
			&Rename{Parent: top, Name: []byte("other"), NewParent: top, NewName: []byte("f")},
			&Rename{Parent: top, Name: []byte("other"), NewParent: dir, NewName: []byte("x"), Exchange: true},
			&Link{Inode: file, Parent: top, Name: []byte("new")},
			&SetAttr{Inode: file, Set: SetSize},
			&SetAttr{Inode: file, Set: SetMode},
			&SetXattr{Inode: file, Name: []byte("user.b")},
			&RemoveXattr{Inode: file, Name: []byte("user.a")},
			&Fallocate{Inode: file, Length: 1},
		} {
			f.want(proto.NotPermitted, c)
		}
		extending := map[proto.InodeFlags]proto.Kind{proto.Immutable: proto.NotPermitted, proto.AppendOnly: proto.OK}[flags]
		f.want(extending, &Make{Parent: dir, Name: []byte("new")})
		f.want(extending, &Commit{Inode: file, Size: 1})
		f.want(extending, &SetAttr{Inode: file, Set: SetAtimeNow | SetMtimeNow})
		f.ok(&SetFlags{Inode: file})
		f.trashName(root, top, "f")
	}
}

func trashSamples() []Command {
	h, id := Header{Cred: alice, Now: Time{Sec: 5, Nsec: 6}}, TrashID{3, 1}
	return []Command{
		&SetTrash{1, TrashSetting{Keep: time.Hour, Max: 1 << 40}},
		&DropTrash{Entries: []TrashID{id, {4, 2}}},
		&Untrash{Header: h, Entry: id, Parent: 2, Name: []byte("name"), Refill: true},
		&SetFlags{Header: h, Inode: 2, Flags: proto.Immutable},
	}
}

// withTrash has a record in each section of the trash and the flags.
func withTrash(t *testing.T) *fixture {
	f := newTrashFixture(t)
	dir := f.make(alice, top, "d", typeDir|0o755)
	f.ok(&MakeVolume{Directory: dir})
	f.ok(&Untrash{Entry: f.trashName(root, top, "d"), Parent: top, Name: []byte("d")})
	file := f.make(alice, dir, "f", typeFile|0o644)
	f.addChunk(file)
	f.ok(&Link{Inode: file, Parent: dir, Name: []byte("g")})
	f.trashName(alice, dir, "f")
	f.trashName(alice, dir, "g")
	f.reapOrphans()
	f.trashName(root, top, "d")
	f.ok(&SetFlags{Inode: f.make(root, top, "i", typeFile), Flags: proto.Immutable | proto.AppendOnly})
	return f
}

func TestTrashFormats(t *testing.T) {
	var text strings.Builder
	for _, c := range trashSamples() {
		if got, err := Decode(Record(c)); err != nil || !reflect.DeepEqual(got, c) {
			t.Errorf("%+v came back as %+v, %v", c, got, err)
		}
		fmt.Fprintf(&text, "%d %s\n", c.Op(), hex.EncodeToString(c.Encode(nil)))
	}
	image, sections := checkpointOf(t, withTrash(t).State), 0
	eachBlock(image, func(head, payload []byte) {
		if head[0] >= sectionTrashCounter && head[0] <= sectionRevived {
			fmt.Fprintf(&text, "section %d %s\n", head[0], hex.EncodeToString(payload))
			sections++
		}
	})
	if golden(t, "testdata/trash.golden", []byte(text.String())); sections != int(sectionRevived-sectionTrashCounter)+1 {
		t.Errorf("only %d sections have records", sections)
	}
	for i := checkpointHead; i < len(image); i++ {
		bad := bytes.Clone(image)
		bad[i] ^= 1 << (i % 8)
		reseal(bad)
		tryImage(t, bad)
	}
}

// CheckUntrash returns the result that the command would have.
func (s *State) CheckUntrash(c *Untrash) proto.Kind {
	_, _, kind := c.check(&s.tables)
	return kind
}
