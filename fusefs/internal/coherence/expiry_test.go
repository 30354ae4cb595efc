package coherence

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
)

// staleEntries are the entries of dentryModel at a recall.
type staleEntries struct {
	inodes  map[string]proto.InodeID
	timeout time.Time
	waits   *atomic.Int32
}

func (e staleEntries) Names() (names []string) {
	for name := range e.inodes {
		names = append(names, name)
	}
	slices.Sort(names)
	return names
}
func (e staleEntries) Timeout() time.Time              { return e.timeout }
func (e staleEntries) Inode(name string) proto.InodeID { return e.inodes[name] }
func (e staleEntries) Waited()                         { e.waits.Add(1) }
func (e staleEntries) Expired()                        {}

const opRename = 12

// fencedModel returns a directory whose entries "a" and "b" the kernel caches for a second.
func fencedModel(t *testing.T, seed uint64) *dentryModel {
	k := newModel(t, scenario{}, seed).modelKernel
	m := &dentryModel{modelKernel: k, t: t, ttl: time.Second, given: map[string]proto.InodeID{}, entries: map[string]proto.InodeID{"a": 7, "b": 8}, dentries: map[string]dentry{}}
	k.tracker = New(Config{Kernel: m, Threads: k, Leases: m, Now: time.Now, Log: slog.New(slog.DiscardHandler), ExpiresEntries: true})
	k.locked(func() {
		lister := m.visibleThread()
		m.stat(lister, "a")
		m.stat(lister, "b")
		lister.activity = asleep
	})
	return m
}

func (m *dentryModel) visibleThread() *thread {
	t := m.newThread()
	t.id = 1<<30 + t.number
	m.threads[t.id] = t
	return t
}

// stat is a path walk (link_path_walk), which takes no lock for a cached entry.
func (m *dentryModel) stat(t *thread, name string) (node uint64) {
	m.permission(t)
	m.preempt(t)
	if d, ok := m.dentries[name]; ok && time.Now().Before(d.until) {
		return d.node
	}
	m.sleep(t, asleep, func() bool { return !m.dirLock })
	return m.lookUp(t, name, false)
}

// renameDuring renames "a" to "c" here. The master does that only after meanwhile has returned.
func (m *dentryModel) renameDuring(meanwhile func()) {
	arrived, released, done := false, false, false
	m.atMaster = func() {
		arrived = true
		m.until(func() bool { return released })
	}
	go m.locked(func() {
		t := m.visibleThread()
		if err := m.rename(t, "a", "c"); err != nil {
			m.t.Error(err)
		}
		t.activity, done = asleep, true
	})
	m.until(func() bool { return arrived })
	meanwhile()
	released = true
	m.until(func() bool { return done })
}

// A recall ends while a call holds the directory's lock, and no later walk uses an old entry. G4
func TestFenceModel(t *testing.T) {
	for seed := *modelSeed; seed < *modelSeed+uint64(testsize.Seeds(t, 10, int(*modelSeeds))); seed++ {
		synctest.Test(t, func(t *testing.T) {
			m, found := fencedModel(t, seed), []uint64{}
			m.locked(func() {
				m.renameDuring(func() {
					m.recall()
					delete(m.entries, "b")
					for range 3 {
						go m.locked(func() {
							node := m.stat(m.visibleThread(), "b")
							found = append(found, node)
						})
					}
					m.unlocked(func() { m.delay(0) })
				})
				m.until(func() bool { return len(found) == 3 })
			})
			if slices.Max(found) != 0 || m.waits.Load() != 0 {
				t.Errorf("seed %d: walks found the removed inodes %v, with %d waits for a timer", seed, found, m.waits.Load())
			}
			time.Sleep(time.Minute)
		})
	}
}

// The kernel moves the dentry that it has, although the master has moved another inode. G4
func TestAMisnamedDentryIsWaitedOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := fencedModel(t, 1)
		m.locked(func() {
			m.renameDuring(func() {
				m.recall()
				m.entries["a"] = 9
			})
			if d := m.dentries["c"]; time.Now().Before(d.until) {
				t.Errorf("the kernel caches inode %d under the name of inode 9", d.node)
			}
		})
		time.Sleep(time.Minute)
	})
}

// A fence would stall the threads that are queued for the lock.
func TestACrowdedDirectoryIsFencedOnlyWhenStuck(t *testing.T) {
	for threads, want := range map[uint32]time.Duration{1: 0, 2: stuckTime} {
		t.Run(fmt.Sprint(threads), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := fencedModel(t, 1)
				m.locked(func() { m.dirLock = true })
				var last Request
				for _, thread := range []uint32{1, threads} {
					last.End()
					last = m.tracker.Begin(context.Background(), &fuse.InHeader{Opcode: opRename, NodeId: fuse.FUSE_ROOT_ID, Caller: fuse.Caller{Pid: thread}})
				}
				go m.locked(m.recall)
				began := time.Now()
				for len(m.tracker.nodes.fencesOf(fuse.FUSE_ROOT_ID)) == 0 {
					time.Sleep(time.Millisecond)
				}
				if took := time.Since(began); took < want || took >= want+stuckTime {
					t.Errorf("fenced after %v, want %v", took, want)
				}
				last.End()
				m.locked(func() { m.dirLock = false })
				time.Sleep(time.Minute)
			})
		})
	}
}
