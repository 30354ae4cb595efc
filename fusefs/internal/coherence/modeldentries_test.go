package coherence

import (
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/backend"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
)

// dentryModel is the kernel's side of one directory, with its lock and dentries, and the cluster's
// side of its entries. It reuses modelKernel's threads and requests. Its methods need mu.
type dentryModel struct {
	*modelKernel
	Leases
	t        *testing.T
	ttl      time.Duration // of entries
	atMaster func()        // delays a rename there; may be nil
	waits    atomic.Int32  // for a timer

	entries  map[string]proto.InodeID // at the master
	dentries map[string]dentry
	dirLock  bool
	weak     bool // like Linux 6.19
	recalled bool
	given    map[string]proto.InodeID // entries with a timeout
}

type dentry struct {
	node  uint64
	until time.Time
}

const modelEntryTTL = 5 * time.Millisecond

func (*dentryModel) Root() proto.InodeID                    { return proto.RootInode }
func (*dentryModel) CacheTTL() time.Duration                { return 0 }
func (*dentryModel) AttrTTL(*client.Attr) time.Duration     { return time.Hour }
func (*dentryModel) EntriesApplied(proto.InodeID, []string) {}

func (m *dentryModel) EntryTTL(_ proto.InodeID, name string, ino proto.InodeID) (ttl time.Duration) {
	m.locked(func() {
		if m.ttl > 0 && !m.recalled && m.entries[name] == ino {
			ttl, m.given[name] = m.ttl, ino
		}
	})
	return ttl
}

// ExpireEntry is fuse_reverse_inval_entry.
func (m *dentryModel) ExpireEntry(_ uint64, name string) (found bool) {
	m.notification(func(t *thread) {
		if _, ok := m.dentries[name]; m.weak && !ok {
			return
		}
		m.sleep(t, asleep, func() bool { return !m.dirLock })
		if d, ok := m.dentries[name]; ok {
			m.dentries[name], found = dentry{node: d.node}, true
		}
	})
	return found
}

// sendLookup is fuse_lookup_name. The node is 0 if there is no such entry.
func (m *dentryModel) sendLookup(t *thread, name string) (d dentry) {
	var ttl time.Duration
	m.call(t, func(r *Request) {
		at, attr := backend.Entry{Dir: proto.RootInode, Name: name}, client.Attr{Mode: unix.S_IFREG, Nlink: 1}
		if m.locked(func() { attr.Inode = m.entries[name] }); attr.Inode == 0 {
			return
		}
		if d.node = m.tracker.CheckLookup(r, at, &attr); d.node == 0 {
			d.node = uint64(attr.Inode)
			ttl, _ = m.tracker.ReplyEntry(r, FromLookup, at, &attr)
		}
	})
	d.until = time.Now().Add(ttl)
	return d
}

// lookUp is lookup_one_qstr_excl with fuse_dentry_revalidate.
func (m *dentryModel) lookUp(t *thread, name string, revalidate bool) (node uint64) {
	if old, ok := m.dentries[name]; ok {
		if !revalidate && time.Now().Before(old.until) {
			return old.node
		}
		if d := m.sendLookup(t, name); d.node == old.node {
			m.dentries[name] = d
			return d.node
		}
		delete(m.dentries, name)
	}
	d := m.sendLookup(t, name)
	if d.node != 0 {
		m.dentries[name] = d
	}
	return d.node
}

// permission is fuse_permission for the directory.
func (m *dentryModel) permission(t *thread) {
	if time.Now().Before(m.attrsUntil) {
		return
	}
	var ttl time.Duration
	version := m.version
	m.call(t, func(r *Request) {
		m.tracker.AwaitFence(r, fuse.FUSE_ROOT_ID)
		ttl = m.tracker.ReplyAttr(r, &client.Attr{Inode: proto.RootInode, Mode: unix.S_IFDIR})
	})
	if m.version == version {
		m.attrsUntil = time.Now().Add(ttl)
	}
}

// rename is do_renameat2 and vfs_rename.
func (m *dentryModel) rename(t *thread, from, to string) (err error) {
	m.permission(t)
	m.sleep(t, asleep, func() bool { return !m.dirLock })
	m.dirLock = true
	defer func() { m.dirLock = false }()
	source := m.lookUp(t, from, false)
	if source == 0 {
		return proto.NotFound
	}
	m.preempt(t)
	if m.lookUp(t, to, true) == source { // LOOKUP_RENAME_TARGET
		return nil
	}
	m.permission(t) // may_delete
	m.call(t, func(r *Request) {
		m.tracker.beginChange(r, fuse.FUSE_ROOT_ID)
		oldEntry, newEntry := Place{fuse.FUSE_ROOT_ID, from}, Place{fuse.FUSE_ROOT_ID, to}
		defer m.tracker.BeginRename(r, oldEntry, newEntry)()
		m.carry(r, from, to)
		var moved proto.InodeID
		m.locked(func() {
			if m.atMaster != nil {
				m.atMaster()
			}
			moved, err = m.move(from, to)
		})
		if err == nil {
			m.tracker.Renamed(r, moved, oldEntry, newEntry)
		}
		m.tracker.Changed(r, fuse.FUSE_ROOT_ID)
	})
	if err == nil {
		m.dentries[to], m.attrsUntil = m.dentries[from], time.Time{}
		delete(m.dentries, from)
	}
	return err
}

func (m *dentryModel) move(from, to string) (proto.InodeID, error) {
	ino := m.entries[from]
	if ino == 0 {
		return 0, proto.NotFound
	}
	m.entries[to] = ino
	delete(m.entries, from)
	return ino, nil
}

// carry does for a rename what package client does: the new name is expired by the next recall, or
// else at once. It locks mu itself.
func (m *dentryModel) carry(r *Request, from, to string) {
	uncovered := false
	m.locked(func() {
		if _, cached := m.given[from]; cached {
			m.given[to], uncovered = 0, m.recalled
		}
	})
	if uncovered {
		m.tracker.ExpireMoved(r, proto.RootInode, staleEntries{map[string]proto.InodeID{to: 0}, time.Now().Add(m.ttl), &m.waits})
	}
}

// recall ends the directory's lease as package client does.
func (m *dentryModel) recall() {
	m.recalled = true
	m.unlocked(func() { m.tracker.AwaitEntries(m.t.Context(), proto.RootInode) })
	entries := staleEntries{maps.Clone(m.given), time.Now().Add(m.ttl), &m.waits}
	m.unlocked(func() {
		m.tracker.ExpireEntries(m.t.Context(), proto.RootInode, entries)
		m.tracker.Revoke(m.t.Context(), proto.RootInode, nil)()
	})
}

func (m *dentryModel) renameElsewhere(from, to string) error {
	m.recall()
	_, err := m.move(from, to)
	return err
}

// Two mounts claim a job by the same rename, and exactly one succeeds. G4
func TestDentryModel(t *testing.T) {
	testsize.Exhaustive(t)
	seeds := 10 * uint64(testsize.Seeds(t, 3, int(*modelSeeds)))
	t.Run("ordinary", func(t *testing.T) { claimJob(t, seeds, false) })
	t.Run("weak expiry", func(t *testing.T) { claimJob(t, seeds, true) })
}

func claimJob(t *testing.T, seeds uint64, weak bool) {
	for seed := *modelSeed; seed < *modelSeed+seeds; seed++ {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			k := newModel(t, scenario{}, seed).modelKernel
			m := &dentryModel{modelKernel: k, t: t, weak: weak, ttl: time.Duration(random.IntN(2)) * modelEntryTTL, given: map[string]proto.InodeID{}, entries: map[string]proto.InodeID{"new": 7}, dentries: map[string]dentry{}}
			k.tracker = New(Config{Kernel: m, Threads: k, Leases: m, Now: time.Now, Log: slog.New(slog.DiscardHandler), ExpiresEntries: true, WeakExpiry: weak})
			var results []error
			k.locked(func() {
				lister, worker := k.newThread(), k.newThread()
				lister.id, worker.id = 1<<30, uint32(random.IntN(2))*(1<<30+1)
				k.threads[lister.id], k.threads[1<<30+1] = lister, worker
				if random.IntN(2) == 0 { // the target replaces a file that the kernel knows
					m.entries["cur"] = 8
				}
				for _, name := range []string{"cur", "new"}[:random.IntN(3)] {
					m.lookUp(lister, name, false)
				}
				lister.activity = asleep
				go k.locked(func() {
					err := m.rename(worker, "new", "cur")
					worker.activity, results = asleep, append(results, err)
				})
				k.unlocked(func() { k.delay(0); k.delay(1); k.delay(2) })
				err := m.renameElsewhere("new", "cur")
				results = append(results, err)
				k.until(func() bool { return len(results) == 2 })
			})
			if !slices.Contains(results, nil) || !slices.Contains(results, error(proto.NotFound)) {
				t.Errorf("seed %d: the renames returned %v", seed, results)
			}
			time.Sleep(time.Minute)
		})
	}
}
