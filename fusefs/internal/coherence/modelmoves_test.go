package coherence

import (
	"log/slog"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/backend"
	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/internal/succession"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
)

// moveModel is a kernel that revalidates every dentry, and a cluster with a directory at each of movePlaces.
// Its unexported methods need mu.
type moveModel struct {
	fakeKernel
	fakeFile
	Threads
	tracker *Tracker
	t       *testing.T

	mu       sync.Mutex
	random   *rand.Rand
	entries  map[Place]proto.InodeID // at the master
	hashed   map[Place]uint64
	inodes   map[uint64]*modelDir
	locks    map[uint64]int // readers, or -1; that of renames is 0
	calls    map[uint32]string
	requests uint64
}

type modelDir struct {
	at            Place // of its dentry
	lookups, uses uint64
}

var movePlaces = []Place{{5, "a"}, {5, "b"}, {6, "a"}, {6, "b"}}

func newMoveModel(t *testing.T, seed uint64) *moveModel {
	m := &moveModel{
		t: t, random: rand.New(rand.NewPCG(seed, 0)), entries: map[Place]proto.InodeID{},
		hashed: map[Place]uint64{}, inodes: map[uint64]*modelDir{}, locks: map[uint64]int{}, calls: map[uint32]string{},
	}
	m.start(&succession.Store{Nodes: succession.NewTable(make([]byte, 4096), 16)}, &succession.Handover{})
	for i, at := range movePlaces {
		m.entries[at] = proto.InodeID(10 + i)
		m.tracker.nodes.addLookup(at.Dir)
	}
	return m
}

func (m *moveModel) start(store *succession.Store, from *succession.Handover) {
	m.tracker = New(Config{Kernel: m, Threads: m, Leases: m, Now: time.Now, Log: slog.New(slog.DiscardHandler), CarriesMounts: func() bool { return false }})
	m.tracker.dropEntries = func(proto.InodeID) {}
	m.tracker.Keep(store, from)
	m.tracker.InheritFiles(from)(m.t.Context())
}

func (*moveModel) Visible(uint32) bool                     { return false }
func (m *moveModel) InRename(id uint32) procfs.Answer      { return m.In(id, "rename") }
func (m *moveModel) ExpireEntry(dir uint64, _ string) bool { m.ForgetEntry(dir, noName); return false }

func (m *moveModel) InRestartableLookup(id uint32) procfs.Answer {
	return either(m.In(id, "mkdir") == procfs.Yes, procfs.No, either(m.In(id, "rename") == procfs.Unknown, procfs.Unknown, procfs.Yes))
}

func (m *moveModel) In(thread uint32, call string) procfs.Answer {
	m.mu.Lock()
	defer m.mu.Unlock()
	return either(thread == 0, procfs.Unknown, either(m.calls[thread] == call, procfs.Yes, procfs.No))
}

func (m *moveModel) ForgetEntry(dir uint64, name string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	defer m.lock(dir)()
	m.invalidate(m.hashed[Place{dir, name}])
}

func (m *moveModel) unlocked(fn func()) {
	m.mu.Unlock()
	defer m.mu.Lock()
	fn()
}

func (m *moveModel) preempt() {
	pause := time.Duration(1+m.random.IntN(100)) * time.Microsecond << m.random.IntN(6)
	m.unlocked(func() { time.Sleep(pause) })
}

func (m *moveModel) lock(dir uint64) (unlock func()) {
	for m.locks[dir] != 0 {
		m.preempt()
	}
	m.locks[dir] = -1
	m.preempt()
	return func() { m.locks[dir] = 0 }
}

func (m *moveModel) call(thread, opcode uint32, node uint64, handle func(*Request)) {
	m.requests++
	header := fuse.InHeader{Opcode: opcode, NodeId: node, Unique: m.requests, Caller: fuse.Caller{Pid: thread}}
	m.preempt()
	m.unlocked(func() {
		r := m.tracker.Begin(m.t.Context(), &header)
		defer r.End()
		handle(&r)
	})
	m.preempt()
}

func (m *moveModel) sendLookup(thread uint32, at Place) (node uint64) {
	m.call(thread, 1, at.Dir, func(r *Request) {
		m.mu.Lock()
		attr := client.Attr{Inode: m.entries[at], Mode: unix.S_IFDIR, Nlink: 2}
		m.preempt()
		m.mu.Unlock()
		m.tracker.ReplyEntry(r, FromLookup, backend.Entry{Dir: proto.InodeID(at.Dir), Name: at.Name}, &attr)
		node = m.tracker.NodeIn(r, attr.Inode)
	})
	return node
}

func (m *moveModel) forget(node, lookups uint64) {
	time.AfterFunc(time.Microsecond<<m.random.IntN(15), func() { m.tracker.Forget(node, lookups) })
}

// invalidate is d_invalidate.
func (m *moveModel) invalidate(node uint64) {
	if d := m.inodes[node]; d != nil {
		if m.hashed[d.at] == node {
			delete(m.hashed, d.at)
		}
		d.uses++
		m.put(node)
	}
}

func (m *moveModel) put(node uint64) {
	d := m.inodes[node]
	if d.uses--; d.uses == 0 && m.hashed[d.at] != node {
		m.forget(node, d.lookups)
		delete(m.inodes, node)
	}
}

// revalidate returns the node, in use, or 0.
func (m *moveModel) revalidate(thread uint32, at Place) (node uint64) {
	if node = m.hashed[at]; node == 0 {
		return 0
	}
	m.inodes[node].uses++
	if found := m.sendLookup(thread, at); found != node {
		m.forget(found, 1)
		m.invalidate(node)
		m.put(node)
		return 0
	}
	m.inodes[node].lookups++
	return node
}

// lookUp is fuse_lookup with d_splice_alias, for a caller that holds the directory's lock. 0 is ESTALE.
func (m *moveModel) lookUp(thread uint32, at Place) (node uint64) {
	if node = m.revalidate(thread, at); node != 0 {
		return node
	}
	node = m.sendLookup(thread, at)
	d := m.inodes[node]
	if d == nil {
		d = &modelDir{at: at}
		m.inodes[node] = d
	}
	if d.lookups++; d.at.Dir != at.Dir && (m.locks[0] != 0 || m.locks[d.at.Dir] < 0) {
		return 0
	}
	d.uses++
	m.invalidate(node)
	d.at, m.hashed[at] = at, node
	return node
}

// open returns the node in use, or 0 for ESTALE.
func (m *moveModel) open(thread uint32, at Place) (node uint64) {
	m.calls[thread] = "stat"
	for attempt := 0; attempt < 2 && node == 0; attempt++ {
		if node = m.revalidate(thread, at); node == 0 {
			for m.locks[at.Dir] != 0 { // d_alloc_parallel admits one lookup of a name
				m.preempt()
			}
			m.locks[at.Dir] = 1
			node = m.lookUp(thread, at)
			m.locks[at.Dir] = 0
		}
	}
	if node != 0 {
		m.call(thread, 3, node, func(r *Request) {
			m.tracker.ReplyAttr(r, &client.Attr{Inode: m.tracker.Inode(node), Mode: unix.S_IFDIR, Nlink: 2})
		})
	}
	return node
}

func (m *moveModel) stat(thread uint32, at Place) (ok bool) { return m.release(m.open(thread, at)) }

func (m *moveModel) mkdir(thread uint32, at Place) (ok bool) {
	m.calls[thread] = "mkdir"
	defer m.lock(at.Dir)()
	return m.release(m.lookUp(thread, at))
}

func (m *moveModel) release(node uint64) (found bool) {
	if node != 0 {
		m.put(node)
	}
	return node != 0
}

func (m *moveModel) exchange(thread uint32, from, to Place) (ok bool) {
	m.calls[thread] = "rename"
	if from.Dir != to.Dir {
		defer m.lock(0)()
		defer m.lock(to.Dir)()
	}
	defer m.lock(from.Dir)()
	source := m.lookUp(thread, from)
	defer m.release(source)
	if source == 0 {
		return false
	}
	target := m.lookUp(thread, to)
	defer m.release(target)
	if target == source {
		m.t.Error("the kernel skips a rename")
	}
	if target == 0 {
		return false
	}
	m.call(thread, opRename, from.Dir, func(r *Request) {
		defer m.tracker.BeginRename(r, from, to)()
		m.mu.Lock()
		m.preempt()
		one, other := m.exchangeAtMaster(from, to)
		m.preempt()
		m.mu.Unlock()
		m.tracker.Renamed(r, one, from, to)
		m.tracker.Renamed(r, other, to, from)
		m.tracker.Changed(r, from.Dir, to.Dir)
	})
	m.hashed[to], m.hashed[from], m.inodes[source].at, m.inodes[target].at = source, target, to, from
	return true
}

func (m *moveModel) exchangeAtMaster(from, to Place) (one, other proto.InodeID) {
	one, other = m.entries[from], m.entries[to]
	m.entries[to], m.entries[from] = one, other
	return one, other
}

// run makes random calls. A hidden mkdir can fail when a calm mount begins a rename just then.
func (m *moveModel) run(thread uint32, calm bool) {
	for range 12 {
		order := m.random.Perm(len(movePlaces))
		from, to, ok := movePlaces[order[0]], movePlaces[order[1]], true
		switch choice := m.random.IntN(6); {
		case choice < 2:
			m.exchangeAtMaster(from, to)
		case choice == 2:
			if !m.exchange(thread, from, to) { // retry_estale
				ok = m.exchange(thread, from, to)
			}
		case choice == 3 && (thread != 0 || !calm):
			ok = m.mkdir(thread, from)
		default:
			ok = m.stat(thread, from)
		}
		if !ok {
			m.t.Errorf("thread %d: ESTALE from %s", thread, m.calls[thread])
		}
	}
}

// Directories are exchanged here and elsewhere. No call fails, and working directories catch up. G4
func TestMoveModel(t *testing.T) {
	for seed := *modelSeed; seed < *modelSeed+4*uint64(testsize.Seeds(t, 10, int(*modelSeeds))) && !t.Failed(); seed++ {
		synctest.Test(t, func(t *testing.T) {
			m, hidden, calm := newMoveModel(t, seed), seed&1 != 0, seed&2 != 0
			m.mu.Lock()
			defer m.mu.Unlock()
			cwd := m.open(1, movePlaces[0])
			if !calm {
				m.exchange(1, movePlaces[1], movePlaces[2])
			}
			var threads sync.WaitGroup
			for thread := range uint32(3) {
				threads.Go(func() {
					m.mu.Lock()
					defer m.mu.Unlock()
					m.run(either(hidden, 0, 1+thread), calm)
				})
			}
			m.unlocked(threads.Wait)
			for _, at := range movePlaces {
				for range 2 { // the first lookup may only find out which node is there
					m.unlocked(func() { time.Sleep(2 * calmTime) })
					m.stat(0, at)
				}
				if m.entries[at] == proto.InodeID(cwd) && m.hashed[at] != cwd {
					t.Errorf("the working directory has not arrived at %v", at)
				}
			}
			if m.unlocked(func() { time.Sleep(time.Minute) }); t.Failed() {
				t.Log("seed", seed)
			}
		})
	}
}

// A rename in progress keeps the kernel from moving any dentry, so a successor must know where they are.
func TestSuccessorKnowsTheNodesOfADirectory(t *testing.T) {
	for _, crashes := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			m, old, next := newMoveModel(t, 1), movePlaces[0], movePlaces[2]
			m.mu.Lock()
			defer m.mu.Unlock()
			cwd, bystander := m.open(1, old), m.open(1, movePlaces[1])
			m.exchangeAtMaster(old, next)
			unlock := m.lock(0)
			alias := m.open(1, next)
			m.unlocked(func() {
				from := &succession.Handover{}
				if err := m.tracker.HandOver(from); err != nil {
					t.Fatal(err)
				}
				if m.start(&succession.Store{Nodes: m.tracker.nodes.records}, from); crashes {
					m.start(&succession.Store{Nodes: m.tracker.nodes.records}, nil)
				}
			})
			if !isAlias(alias) || m.open(1, next) == 0 || m.open(1, movePlaces[1]) != bystander {
				t.Errorf("crash %v: a lookup fails, or replaces a dentry", crashes)
			}
			unlock()
			if m.unlocked(func() { time.Sleep(time.Minute) }); m.open(1, next) != cwd {
				t.Errorf("crash %v: the working directory stays behind", crashes)
			}
			m.unlocked(func() { time.Sleep(time.Minute) })
		})
	}
}

func TestAnAliasContainsItsInode(t *testing.T) {
	live := proto.InodeID(proto.MakeID(1<<26-1, 1<<18-1))
	for _, ino := range []proto.InodeID{2, live, proto.InodeID(proto.MakeID(1000, 1<<32-1)), proto.SnapshotInode(live, 9), proto.SnapshotDirInode(7)} {
		for _, index := range []uint64{0, 31} {
			if node := aliasOf(ino, index); isAlias(uint64(ino)) || !isAlias(node) || isDecoy(node) || aliasedInode(node) != ino {
				t.Errorf("inode %#x has the alias %#x", uint64(ino), node)
			}
		}
	}
	if node := aliasOf(live, 32); node != 0 {
		t.Errorf("an index that does not fit gives the alias %#x", node)
	}
}
