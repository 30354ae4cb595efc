package chunk

import (
	"context"
	"flag"
	"fmt"
	"io/fs"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

const testIndex = "/data/" + indexName

// indexOptions index even a single replica.
func indexOptions(fsys disk.FS, dirs ...string) StoreOptions {
	o := testOptions(fsys, dirs...)
	o.Together = 1
	return o
}

// indexedStore returns a running store whose chunks 1 to 3 hold "old" and have entries.
func indexedStore(t *testing.T, fsys disk.FS, dir string) *Store {
	s := openStore(t, indexOptions(fsys, dir))
	for n := 1; n <= 3; n++ {
		must(t, write(s, testChunk(n), 1, 0, []byte("old"), true))
	}
	must(t, s.settle(0, 1))
	s.updateIndex(s.folders[0], 0)
	return s
}

// checkEntries compares each replica that a start took from the index with its file, and counts them.
func checkEntries(t *testing.T, s *Store) (count int) {
	t.Helper()
	for _, r := range s.allReplicas() {
		if !r.unconfirmed {
			continue
		}
		count++
		file, err := r.folder.fs.OpenFile(r.path(), os.O_RDONLY, 0)
		must(t, err)
		f, err := r.readFooter(file)
		if err != nil || r.entry() != (indexRecord{r.id, f.version, uint32(f.length), f.flags}) {
			t.Fatalf("%s has entry %+v but footer %+v, %v", r.path(), r.entry(), f, err)
		}
		must(t, file.Close())
	}
	return count
}

func wantEntries(t *testing.T, s *Store, want int) {
	t.Helper()
	if got := checkEntries(t, s); got != want {
		t.Fatalf("%d replicas came from the index, want %d", got, want)
	}
}

// withoutIndex opens a store as release 609711c does: it neither sees nor writes an index.
func withoutIndex(o StoreOptions) StoreOptions {
	o.FS, o.Together = indexHidden{o.FS}, math.MaxInt32
	return o
}

type indexHidden struct{ disk.FS }

func (h indexHidden) OpenFile(name string, flag int, perm fs.FileMode) (disk.File, error) {
	if filepath.Base(name) == indexName {
		return nil, fs.ErrNotExist
	}
	return h.FS.OpenFile(name, flag, perm)
}

func TestStartOpensOnlyUnindexedChunks(t *testing.T) {
	for _, stop := range []string{"clean", "kill", "power loss"} {
		mem := disk.NewMem()
		s := indexedStore(t, mem, "/data")
		must(t, write(s, testChunk(1), 1, 0, []byte("newer"), false))
		s.advanceIncarnation()
		want := int32(1)
		switch stop {
		case "clean":
			must(t, s.Close())
			want = 0
		case "kill":
			s.abandon()
		default:
			mem = mem.CrashClone(1)
		}
		var opened atomic.Int32
		mem.SetHook(func(op disk.Op, name string) error {
			if op == disk.OpOpen && strings.Contains(name, chunkPrefix) {
				opened.Add(1)
			}
			return nil
		})
		s = openStore(t, indexOptions(mem, "/data"))
		if opened.Load() != want || s.count() != 3 || s.replicaState(1).Unclean != (want == 1) {
			t.Errorf("%s: opened %d files, found %v", stop, opened.Load(), s.bucketStates(0, 1))
		}
		wantContent(t, s, 2, "old")
	}
}

func TestOnlyTheFirstChangeOfAnIndexedChunkTouchesTheIndex(t *testing.T) {
	mem := disk.NewMem()
	s := indexedStore(t, mem, "/data")
	syncs := 0
	mem.SetHook(func(op disk.Op, name string) error {
		if op == disk.OpSync && name == testIndex+".tmp" { // the name that it was opened by
			syncs++
		}
		return nil
	})
	for i := range uint64(5) {
		must(t, write(s, testChunk(1), 1, 10*i, []byte("x"), false))
		must(t, write(s, testChunk(10+int(i)), 1, 0, []byte("x"), true))
		must(t, s.settle(0, 1))
		s.updateIndex(s.folders[0], time.Hour)
	}
	if syncs != 1 {
		t.Errorf("%d syncs of the index", syncs)
	}
}

func TestUnusableIndexIsRebuilt(t *testing.T) {
	for name, spoil := range map[string]func(t *testing.T, mem *disk.Mem){
		"absent":       func(t *testing.T, mem *disk.Mem) { must(t, mem.Remove(testIndex)) },
		"empty":        func(t *testing.T, mem *disk.Mem) { put(t, mem, testIndex, "") },
		"bad header":   func(t *testing.T, mem *disk.Mem) { flip(t, mem, testIndex, 30) },
		"bad record":   func(t *testing.T, mem *disk.Mem) { flip(t, mem, testIndex, indexHeaderSize+9) },
		"newer format": func(t *testing.T, mem *disk.Mem) { put(t, mem, testIndex, "DFSINDX2"+strings.Repeat("x", 100)) },
		"unreadable":   func(_ *testing.T, mem *disk.Mem) { mem.Inject(disk.Fault{Op: disk.OpRead, Path: indexName, Times: 1}) },
		"foreign": func(t *testing.T, mem *disk.Mem) {
			h, _, err := decodeIndex(contentOf(t, mem, testIndex))
			must(t, err)
			h.folder[0]++
			put(t, mem, testIndex, string(encodeIndex(h, indexRecord{1, 9, 9, 0})))
		},
		"from before the stop": func(t *testing.T, mem *disk.Mem) {
			s := openStore(t, indexOptions(mem, "/data"))
			earlier := contentOf(t, mem, testIndex)
			must(t, s.SetVersion(1, 2, false))
			must(t, s.Close())
			put(t, mem, testIndex, string(earlier))
		},
		"ignored by the previous release": func(t *testing.T, mem *disk.Mem) {
			s := openStore(t, withoutIndex(testOptions(mem, "/data")))
			must(t, s.SetVersion(1, 2, false))
			must(t, s.Close())
		},
	} {
		t.Run(name, func(t *testing.T) {
			mem := disk.NewMem()
			must(t, indexedStore(t, mem, "/data").Close())
			spoil(t, mem)
			for _, want := range []int{0, 3} {
				s := openStore(t, indexOptions(mem, "/data"))
				wantEntries(t, s, want)
				wantHealthy(t, s)
				wantContent(t, s, 2, "old")
				must(t, s.Close())
			}
		})
	}
}

func TestCopiedIndexIsRebuilt(t *testing.T) {
	dir := t.TempDir()
	o := indexOptions(disk.OS, dir)
	s := openStore(t, o)
	must(t, write(s, testChunk(1), 1, 0, []byte("x"), true))
	must(t, s.Close())
	for path, want := range map[string]int{dir: 1, copyOf(t, dir): 0} {
		s = openStore(t, indexOptions(disk.OS, path))
		wantEntries(t, s, want)
		wantContent(t, s, 1, "x")
		s.abandon()
	}
}

func TestFilesChangedByHandDuringAStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := disk.NewMem()
		s := indexedStore(t, mem, "/data")
		older := string(contentOf(t, mem, chunkFile(2)))
		must(t, s.SetVersion(2, 2, false))
		must(t, write(s, testChunk(4), 1, 0, []byte("added"), true))
		must(t, s.settle(0, 1))
		added := string(contentOf(t, mem, chunkFile(4)))
		must(t, s.Delete(4, 1, 1))
		must(t, s.Close())
		time.Sleep(time.Second)
		must(t, mem.Remove(chunkFile(1)))
		put(t, mem, "/x", older)
		must(t, mem.Rename("/x", chunkFile(2)))
		put(t, mem, chunkFile(4), added)
		for range 2 {
			s = openStore(t, indexOptions(mem, "/data"))
			wantEntries(t, s, 1)
			wantContent(t, s, 2, "old")
			wantContent(t, s, 4, "added")
			if s.count() != 3 {
				t.Errorf("found %v", s.bucketStates(0, 1))
			}
			s.abandon()
		}
	})
}

// An overwrite in place changes no name, so only the first use of the file can find it.
func TestFileOverwrittenByHandOverridesItsEntry(t *testing.T) {
	for name, use := range map[string]func(t *testing.T, s *Store){
		"read": func(t *testing.T, s *Store) {
			_, err := read(t, s, testChunk(1), 1, 0, 10)
			wantKind(t, "read", err, proto.NoReplica)
		},
		"write": func(t *testing.T, s *Store) {
			wantKind(t, "write", write(s, testChunk(1), 1, 0, []byte("x"), true), proto.NoReplica)
		},
		"raise":  func(t *testing.T, s *Store) { wantKind(t, "raise", s.SetVersion(1, 2, false), proto.NoReplica) },
		"delete": func(t *testing.T, s *Store) { wantKind(t, "delete", s.Delete(1, 1, 1), proto.WrongVersion) },
		"copy": func(t *testing.T, s *Store) {
			wantKind(t, "copy", s.Copy(t.Context(), 1, 2, sourceOf(s, 2)), proto.WrongVersion)
		},
		"scrub": func(t *testing.T, s *Store) { must(t, s.Verify(t.Context(), 1)) },
		"doubt": func(t *testing.T, s *Store) { must(t, s.doubtAll(nil)) },
	} {
		t.Run(name, func(t *testing.T) {
			other := disk.NewMem()
			must(t, write(openStore(t, testOptions(other, "/data")), testChunk(1), 5, 0, []byte("newer"), true))
			mem := disk.NewMem()
			must(t, indexedStore(t, mem, "/data").Close())
			put(t, mem, chunkFile(1), string(contentOf(t, other, chunkFile(1))))
			s := openStore(t, indexOptions(mem, "/data"))
			use(t, s)
			if st := s.replicaState(1); st.Version != 5 || !st.Unclean || st.Complete || st.Corrupt {
				t.Fatalf("reported as %v", st)
			}
			if _, err := mem.Stat(testIndex); !os.IsNotExist(err) {
				t.Errorf("the wrong index is kept: %v", err)
			}
			must(t, s.LetStand(1, 5))
			if got, err := read(t, s, testChunk(1), 5, 0, 10); err != nil || string(got) != "newer" {
				t.Errorf("%q, %v", got, err)
			}
			s.rebuildIndex(t.Context(), s.folders[0])
			must(t, s.Close())
			wantEntries(t, openStore(t, indexOptions(mem, "/data")), 3)
		})
	}
}

func TestDamagedFileWithAnEntryIsLostAtFirstUse(t *testing.T) {
	for _, damage := range []func(mem *disk.Mem){
		func(mem *disk.Mem) { truncate(t, mem, layout(testCapacity).fileSize()-1) },
		func(mem *disk.Mem) { flip(t, mem, chunkFile(1), testCapacity+33) },
	} {
		mem := disk.NewMem()
		must(t, indexedStore(t, mem, "/data").Close())
		damage(mem)
		s := openStore(t, indexOptions(mem, "/data"))
		_, err := read(t, s, testChunk(1), 1, 0, 3)
		wantKind(t, "read", err, proto.DataCorrupt)
		must(t, s.Close())
		s = openStore(t, indexOptions(mem, "/data"))
		if wantEntries(t, s, 2); !s.replicaState(1).Corrupt {
			t.Error("a restart forgot the damage")
		}
	}
}

func TestIndexGivesWayOnAFullDisk(t *testing.T) {
	mem := disk.NewMem()
	s := indexedStore(t, mem, "/data")
	free := mem.Inject(disk.Fault{Op: disk.OpWrite, Path: "index*", Err: syscall.ENOSPC})
	stuck := mem.Inject(disk.Fault{Op: disk.OpSyncDir, Err: syscall.ENOSPC})
	wantKind(t, "while the entry may survive", s.SetVersion(1, 2, false), proto.NoSpace)
	must(t, s.Delete(3, 1, 1))
	stuck()
	must(t, s.SetVersion(1, 2, false))
	wantEntries(t, openStore(t, indexOptions(mem.CrashClone(1), "/data")), 0)
	free()
	s.refresh()
	s.rebuildIndex(t.Context(), s.folders[0])
	s.updateIndex(s.folders[0], 0)
	wantEntries(t, openStore(t, indexOptions(mem.CrashClone(1), "/data")), 2)
}

func TestDirectoriesOpenInParallel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := disk.NewMem()
		must(t, openStore(t, testOptions(mem, "/a", "/b")).Close())
		for _, name := range []string{startsName, indexName, "00"} {
			var arrived sync.WaitGroup
			arrived.Add(2)
			var seen sync.Map
			mem.SetHook(func(op disk.Op, path string) error {
				if filepath.Base(path) == name && (op != disk.OpOpen && op != disk.OpStat && op != disk.OpRead || name == indexName) {
					if _, again := seen.LoadOrStore(path, nil); !again {
						arrived.Done()
						arrived.Wait() // deadlocks unless the other directory gets here too
					}
				}
				return nil
			})
			must(t, openStore(t, testOptions(mem, "/a", "/b")).Close())
			arrived.Wait()
		}
	})
}

// Writers run beside the background work. The index stays small and is right at every moment.
func TestIndexUnderLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := disk.NewMem()
		o := indexOptions(mem, "/data")
		o.OpenChunks = 2
		s := openStore(t, o)
		ctx, stop := context.WithCancel(t.Context())
		var group sync.WaitGroup
		group.Go(func() { s.maintainIndex(ctx, s.folders[0], indexChecks*time.Second) })
		for n := range 8 {
			group.Go(func() {
				random := rand.New(rand.NewPCG(uint64(n), 1))
				for v := proto.Version(1); sleepUntil(ctx, time.Now().Add(time.Duration(1+random.IntN(20))*time.Second)); v++ {
					if err := s.SetVersion(proto.ChunkID(n), v, true); err != nil {
						t.Error(err)
					}
				}
			})
		}
		entries := 0
		for second := range uint64(300) {
			time.Sleep(time.Second)
			must(t, s.settle(0, 1))
			if second%10 == 0 {
				entries += checkEntries(t, openStore(t, indexOptions(mem.CrashClone(second), "/data")))
			}
		}
		stop()
		group.Wait()
		if _, h := s.folders[0].index.current(); entries == 0 || h.records > 3*8+indexSlack {
			t.Errorf("%d entries were checked; the index has %d records", entries, h.records)
		}
	})
}

// indexLife runs random work on two directories through restarts of every kind.
type indexLife struct {
	t       *testing.T
	random  *rand.Rand
	mem     *disk.Mem
	entries int // checked so far
}

func (l *indexLife) options(mem *disk.Mem) StoreOptions {
	o := indexOptions(mem, "/a", "/b")
	o.OpenChunks = 2
	return o
}

// step ignores errors, because any operation may meet a fault.
func (l *indexLife) step(s *Store) {
	id, f := proto.ChunkID(l.random.IntN(5)), s.folders[l.random.IntN(2)]
	v := proto.Version(max(1, s.replicaState(id).GetVersion()))
	switch l.random.IntN(14) {
	case 0, 1:
		_ = write(s, testChunk(int(id)), v, uint64(l.random.IntN(9000)), []byte("x"), true)
	case 2:
		_ = s.LetStand(id, v+proto.Version(l.random.IntN(2)))
	case 3:
		_ = s.TakeOn(id, v+1)
	case 4:
		_ = s.Delete(id, v, 1)
		_ = s.SetVersion(id, v+1, l.random.IntN(2) == 0)
	case 5:
		_ = s.Copy(l.t.Context(), id, v+1, func(context.Context, uint64, []byte, []uint32) (int, error) { return 0, nil })
	case 6:
		if r := s.find(id); r != nil {
			_ = r.doubt()
		}
	case 7:
		_ = s.quarantine(id, 1<<60, false)
		for id, q := range s.reinstatable(s.folders[:l.random.IntN(3)]) {
			_ = s.reinstate(id, q)
		}
	case 8:
		s.refresh()
		s.advanceIncarnation()
	case 9:
		if s.together == 1 && f.indexable() {
			_ = f.index.rewrite(testCapacity)
		}
	case 10:
		s.updateIndex(f, 0)
	default:
		_ = s.settle(0, 1)
		s.rebuildIndex(l.t.Context(), f)
		s.updateIndex(f, 0)
	}
}

// run is one process. It takes power-loss images at random disk operations, its start and stop
// included, and may meet faults of the index or be killed at any of them.
func (l *indexLife) run() {
	var mu sync.Mutex
	var images []*disk.Mem
	chance := rand.New(rand.NewPCG(l.random.Uint64(), 0))
	fault := []error{nil, nil, syscall.ENOSPC, syscall.EIO, syscall.EMFILE}[chance.IntN(5)]
	untilKill := chance.IntN(600)
	l.mem.SetHook(func(op disk.Op, name string) error {
		mu.Lock()
		defer mu.Unlock()
		if op == disk.OpReadDir || op == disk.OpStat || op == disk.OpRead || op == disk.OpSyncAll {
			return nil
		}
		ofIndex := strings.Contains(name, indexName)
		if untilKill--; untilKill < 0 && op != disk.OpSync { // a failed sync would lose cached writes
			return syscall.EINTR
		}
		if chance.IntN(120) == 0 || ofIndex && chance.IntN(25) == 0 {
			images = append(images, l.mem.CrashClone(chance.Uint64()))
		}
		if (ofIndex || op == disk.OpSyncDir && len(name) == 2) && chance.IntN(10) == 0 {
			return fault
		}
		return nil
	})
	o := l.options(l.mem)
	if l.random.IntN(6) == 0 {
		o = withoutIndex(o)
	}
	if s, err := OpenStore(o); err == nil {
		for range 30 {
			l.step(s)
		}
		if l.random.IntN(2) == 0 {
			_ = s.Close()
		} else {
			s.abandon()
		}
	}
	l.mem.SetHook(nil)
	if len(images) > 0 && l.random.IntN(3) == 0 {
		l.mem, images = images[0], images[1:]
	}
	for _, mem := range append(images, l.mem) {
		s := openStore(l.t, l.options(mem))
		l.entries += checkEntries(l.t, s)
		s.abandon()
	}
}

func TestIndexNeverContradictsTheFiles(t *testing.T) {
	entries := 0
	for seed := range *indexSeeds {
		l := &indexLife{t: t, random: rand.New(rand.NewPCG(seed, 35)), mem: disk.NewMem()}
		must(t, openStore(t, l.options(l.mem)).Close())
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			l.t = t
			for range 5 {
				l.run()
			}
		})
		entries += l.entries
	}
	if t.Logf("%d entries were checked", entries); entries == 0 {
		t.Error("no start used the index")
	}
}

var indexSeeds = flag.Uint64("index.seeds", 25, "seeds of the index's crash test")

func TestEntryOfAMissingFileIsRevokedAtStart(t *testing.T) {
	mem := disk.NewMem()
	indexedStore(t, mem, "/data").abandon()
	must(t, mem.Remove(chunkFile(1)))
	s := openStore(t, indexOptions(mem, "/data"))
	must(t, s.SetVersion(1, 5, true))
	wantEntries(t, openStore(t, indexOptions(mem.CrashClone(1), "/data")), 2)
}
