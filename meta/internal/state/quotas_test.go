package state

import (
	"bytes"
	"cmp"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
)

func limitOf(a Account, inodes, bytes uint64) *SetQuota {
	return &SetQuota{Account: a, Limit: Usage{inodes, bytes}, SetInodes: true, SetBytes: true}
}

func quotaSamples() []Command {
	return []Command{
		limitOf(Account{}, 5, 1<<40),
		&SetQuota{Account: Account{1, ScopeUser, 1000}, Limit: Usage{Bytes: 8192}, SetBytes: true},
		&SetQuota{Account: Account{2, ScopeGroup, 200}, Limit: Usage{Inodes: MaxLimit}, SetInodes: true},
	}
}

// withQuotas has the volumes /a (1) and /a/b (2), a removed one (3), and a quota of each scope.
func withQuotas(t *testing.T) *fixture {
	f := newFixture(t)
	f.ok(&RaiseFeatureLevel{Level: 10})
	a := f.make(root, top, "a", typeDir|0o777)
	b := f.make(root, a, "b", typeDir|0o777)
	for _, dir := range []proto.InodeID{a, b, f.make(root, top, "gone", typeDir)} {
		f.ok(&MakeVolume{Directory: dir})
	}
	f.ok(f.commitOf(f.make(alice, b, "file", typeFile|0o644), 0, block+1))
	for _, c := range append(quotaSamples(), limitOf(Account{Volume: 3}, 1, 1)) {
		f.ok(c)
	}
	f.ok(&Unlink{Header: f.header(root), Parent: top, Name: []byte("gone"), Dir: true})
	return f
}

func TestQuotasSurviveACheckpoint(t *testing.T) {
	f := withQuotas(t)
	var text bytes.Buffer
	for _, c := range quotaSamples() {
		fmt.Fprintf(&text, "%d %x\n", c.Op(), c.Encode(nil))
	}
	golden(t, "testdata/quotas.golden", text.Bytes())
	image := checkpointOf(t, f.State)
	golden(t, "testdata/checkpoint14-quotas.golden", image)
	want := map[Account]Usage{{}: {5, 1 << 40}, {1, ScopeUser, 1000}: {0, 8192}, {2, ScopeGroup, 200}: {MaxLimit, 0}}
	for _, s := range []*State{f.State, reload(t, f.State)} {
		if got := maps.Collect(s.Quotas()); !maps.Equal(got, want) {
			t.Errorf("quotas %v, want %v", got, want)
		}
		b, _ := s.Volume(2)
		if path, ok := s.PathBelow(top, b.Root); path != "/a/b" || !ok {
			t.Errorf("the path is %q", path)
		}
		if path, ok := s.PathBelow(b.Root, top); ok {
			t.Errorf("the root is at %q below a volume", path)
		}
		if got := s.Usage(Account{1, ScopeUser, 1000}); got != (Usage{1, 2 * block}) {
			t.Errorf("the user has %v", got)
		}
	}
	for i := len(image) - 250; i < len(image); i++ { // the new sections, under right checksums
		damaged := slices.Clone(image)
		damaged[i] ^= 1 << (i % 3)
		reseal(damaged)
		tryImage(t, damaged)
	}
}

func TestSetQuota(t *testing.T) {
	testsize.Long(t)
	old := newLevel8(t)
	old.want(proto.Invalid, limitOf(Account{}, 1, 1))

	f := withQuotas(t)
	f.want(proto.NotFound, limitOf(Account{Volume: 3}, 1, 1))
	f.want(proto.NotFound, limitOf(Account{Volume: 4}, 1, 1))
	f.want(proto.Invalid, limitOf(Account{Scope: ScopeGroup + 1}, 1, 1))
	f.want(proto.Invalid, limitOf(Account{ID: 1}, 1, 1))
	f.want(proto.Invalid, limitOf(Account{}, 1, MaxLimit+1))
	want, frozen := checkpointOf(t, f.State), f.Snapshot()
	defer frozen.Release()
	if f.ok(&SetQuota{SetBytes: true}); f.Limit(Account{}) != (Usage{Inodes: 5}) {
		t.Errorf("after removing one limit: %v", f.Limit(Account{}))
	}
	if f.ok(&SetQuota{SetInodes: true}); f.UnderQuota(0) || !f.UnderQuota(2) {
		t.Errorf("after removing both: %v", maps.Collect(f.Quotas()))
	}
	for id := uint32(0); f.QuotaCount() < MaxQuotas; id++ {
		f.Apply(0, limitOf(Account{0, ScopeUser, id}, 1, 0))
	}
	f.want(proto.NoSpace, limitOf(Account{}, 1, 0))
	f.ok(limitOf(Account{0, ScopeUser, 0}, 2, 0))
	var written bytes.Buffer
	if _, err := frozen.WriteTo(&written); err != nil || !bytes.Equal(written.Bytes(), want) {
		t.Errorf("a checkpoint in progress changed: %v", err)
	}
}

func TestAuditFindsAWrongCounter(t *testing.T) {
	for i, damage := range []func(*volumeUsage){
		func(*volumeUsage) {},
		func(v *volumeUsage) { v.total.Bytes++ },
		func(v *volumeUsage) { v.tree.Files++ },
		func(v *volumeUsage) { v.groups[7] = Usage{Inodes: 1} },
	} {
		f := withQuotas(t)
		loaded := reload(t, f.State)
		damage(f.usage.counters[1])
		frozen, check := f.AuditedSnapshot()
		frozen.Release()
		if err := check(loaded); (err == nil) != (i == 0) {
			t.Errorf("damage %d: %v", i, err)
		}
	}
}

func TestReflinkGetsNoCreditForBlocksThatStayReserved(t *testing.T) {
	f := withQuotas(t)
	from, to := f.make(root, top, "from", typeFile|0o666), f.make(root, top, "to", typeFile|0o666)
	const size = 2 * proto.BlockSize
	f.ok(f.commitOf(from, 0, size))
	f.ok(&Fallocate{Header: f.header(root), Inode: to, Allocated: blockset.Run{Start: 1, End: 9}})
	c := &CopyChunks{Header: f.header(root), From: from, FromChange: f.attr(from).Change, To: to, Count: 1, Size: size}
	costs, before := f.Costs(c), f.Usage(Account{}).Bytes
	f.ok(c)
	if added := f.Usage(Account{}).Bytes - before; added != proto.BlockSize || len(costs) != 1 || costs[0].Bytes != added {
		t.Errorf("it has added %d bytes, and announced %v", added, costs)
	}
}

// usageHistory applies random commands to a few directories, many of which fail.
type usageHistory struct {
	*fixture
	r           *rand.Rand
	dirs, files []proto.InodeID
}

func (h *usageHistory) command() Command {
	r := h.r
	dir := func() proto.InodeID { return h.dirs[r.IntN(len(h.dirs))] }
	file := func() proto.InodeID { return h.files[max(0, len(h.files)-1-r.IntN(12))] }
	name := func() []byte { return []byte{'a' + byte(r.IntN(4))} }
	header, off := h.header([]Cred{root, root, alice, bob}[r.IntN(4)]), r.Uint64N(3*testChunk)
	end := off + 1 + r.Uint64N(testChunk)
	switch r.IntN(16) {
	case 0:
		return &Make{Header: header, Parent: dir(), Name: name(), Mode: typeDir | 0o777 | r.Uint32N(2)*0o2000}
	case 1, 2:
		return &Make{Header: header, Parent: dir(), Name: name(), Mode: typeFile | 0o666}
	case 3:
		return &MakeUnnamed{Header: header, Parent: dir(), Mode: 0o666}
	case 4:
		return &Link{Header: header, Inode: file(), Parent: dir(), Name: name()}
	case 5:
		return &Unlink{Header: header, Parent: dir(), Name: name(), Dir: r.IntN(2) == 0}
	case 6:
		return &Rename{Header: header, Parent: dir(), Name: name(), NewParent: dir(), NewName: name(), Whiteout: r.IntN(3) == 0}
	case 7:
		return &SetAttr{Header: header, Inode: []proto.InodeID{file(), dir()}[r.IntN(2)], Set: []AttrMask{SetUID, SetGID, SetUID | SetGID}[r.IntN(3)], UID: 1000 + r.Uint32N(2), GID: 100 * r.Uint32N(3)}
	case 8:
		return &SetAttr{Header: header, Inode: file(), Set: SetSize, Size: off}
	case 9:
		return &Fallocate{Header: header, Inode: file(), Size: end * r.Uint64N(2), Allocated: blockset.Covering(off, end)}
	case 10:
		return &Fallocate{Header: header, Inode: file(), Offset: off, Length: end - off}
	case 11:
		from, _ := h.State.Attr(file())
		to := r.Uint64N(3)
		return &CopyChunks{Header: header, From: from.Inode, FromChange: from.Change, To: file(), ToIndex: to, Count: 1, Size: to*testChunk + min(from.Size, testChunk)}
	case 12:
		return &Reap{Inodes: []proto.InodeID{file(), dir()}}
	case 13:
		return &MakeVolume{Directory: dir()}
	}
	if attr, kind := h.State.Attr(file()); kind == proto.OK {
		return h.commitOf(attr.Inode, off, end)
	}
	return &Reap{}
}

func (h *usageHistory) accounts(p Payer) (all []Account) {
	for id := range h.volumes.outward(p.Volume) {
		all = append(all, Account{Volume: id}, Account{id, ScopeUser, p.UID}, Account{id, ScopeGroup, p.GID})
	}
	return all
}

func (h *usageHistory) counters() map[Account]Usage {
	all := map[Account]Usage{}
	for id := range h.volumes.length {
		maps.Insert(all, h.Accounts(id))
	}
	return all
}

// statAll computes the counters from the attributes, as find and du would.
func (h *usageHistory) statAll() (map[Account]Usage, Tree) {
	all, tree := map[Account]Usage{}, Tree{}
	for slot := uint32(1); slot < h.inodes.length; slot++ {
		if h.inodes.get(slot).mode == 0 {
			continue
		}
		attr, used := h.attr(h.inodeID(slot)), Usage{}
		if h.inodes.get(slot).nlink != unnamed {
			used.Inodes = 1
		}
		if attr.Mode&typeMask == typeFile {
			used.Bytes = cmp.Or(attr.UsedBlocks, attr.Blocks) * 512
		}
		for _, a := range h.accounts(Payer{attr.Volume, attr.UID, attr.GID}) {
			if used != (Usage{}) {
				all[a] = all[a].plus(used)
			}
		}
		if attr.Nlink > 0 && attr.Mode&typeMask == typeDir {
			tree.Directories++
		} else if attr.Nlink > 0 {
			tree.add(Tree{Files: 1, Bytes: used.Bytes, ApparentBytes: attr.Size}, 1)
		}
	}
	return all, tree
}

var usageSeeds = flag.Uint64("usage.seeds", 20, "how many histories TestUsageOfRandomHistories runs")

// The counters equal the sums of the attributes, and grow by no more than Costs has announced.
func TestUsageOfRandomHistories(t *testing.T) {
	testsize.Exhaustive(t)
	for seed := range uint64(testsize.Seeds(t, 2, int(*usageSeeds))) {
		h := &usageHistory{fixture: withQuotas(t), r: rand.New(rand.NewPCG(seed, 10)), dirs: []proto.InodeID{top}}
		h.ok(&SetAttr{Header: h.header(root), Inode: top, Set: SetMode, Mode: 0o777})
		h.files = append(h.files, h.make(root, top, "first", typeFile|0o666))
		for range 600 {
			c := h.command()
			most := h.counters()
			for _, cost := range h.Costs(c) {
				for _, a := range h.accounts(cost.Payer) {
					if cost.From == nil || !slices.Contains(h.accounts(*cost.From), a) {
						most[a] = most[a].plus(cost.Usage)
					}
				}
			}
			commit, _ := c.(*Commit)
			unbounded := c.Op() == OpMakeVolume || commit != nil && h.AddsBlocks(commit)
			result := h.Apply(0, c)
			if op := c.Op(); result.Kind == proto.OK && (op == OpMake || op == OpMakeUnnamed) {
				if h.attr(result.Inode).Mode&typeMask == typeDir {
					h.dirs = append(h.dirs, result.Inode)
				} else {
					h.files = append(h.files, result.Inode)
				}
			}
			got := h.counters()
			if want, tree := h.statAll(); !maps.Equal(got, want) || h.Tree(0) != tree {
				t.Fatalf("seed %d, after %T %+v: counters %v and %+v, want %v and %+v", seed, c, c, got, h.Tree(0), want, tree)
			}
			for a, used := range got {
				if !unbounded && (used.Inodes > most[a].Inodes || used.Bytes > most[a].Bytes) {
					t.Fatalf("seed %d: %T %+v has raised %v to %v, but only %v was announced", seed, c, c, a, used, most[a])
				}
			}
		}
		reload(t, h.State)
	}
}

func TestTheEndOfAQuotaIsReported(t *testing.T) {
	for _, c := range []Command{
		&Unlink{Parent: top, Name: []byte("job"), Dir: true},
		&Rename{Parent: top, Name: []byte("new"), NewParent: top, NewName: []byte("job")},
	} {
		f := atLevel13(t)
		_, v := f.volumeAt(top, "job")
		f.make(root, top, "new", typeDir)
		f.ok(limitOf(Account{Volume: v}, 9, 0))
		ended := f.ok(c).Ended
		if path, _ := RemovedBy(f.State, c); !ended || path != "/job" {
			t.Errorf("%T of %q: reported: %v", c, path, ended)
		}
	}
}
