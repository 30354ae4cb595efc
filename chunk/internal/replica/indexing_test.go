package replica_test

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

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/chunk/internal/index"
	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/internal/chunkdir"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
)

const (
	testIndex = "/data/" + datadir.IndexName

	// The index's header, as package index documents it.
	indexMagic      = "DFSINDX1"
	indexWords      = 8
	indexHeaderSize = 76
)

// indexOptions index even a single replica.
func indexOptions(fsys disk.FS, dirs ...string) store.Options {
	o := DirOptions(fsys, dirs...)
	o.Together = 1
	return o
}

// indexedStore returns a running store whose chunks 1 to 3 hold "old" and have entries.
func indexedStore(t *testing.T, fsys disk.FS, dir string) *store.Store {
	s := OpenJoined(t, indexOptions(fsys, dir))
	for n := 1; n <= 3; n++ {
		Must(t, Write(s, Chunk(n), 1, 0, []byte("old"), true))
	}
	Must(t, s.Replicas().SyncIdle(0, 1))
	s.Volumes()[0].UpdateIndex(0)
	return s
}

// checkEntries compares each replica that a start took from the index with its file, and counts
// them.
func checkEntries(t *testing.T, s *store.Store) (count int) {
	t.Helper()
	for _, r := range s.Replicas().All() {
		if !r.Unconfirmed() {
			continue
		}
		count++
		file, err := r.Locate().Volume.FS().OpenFile(r.Path(), os.O_RDONLY, 0)
		Must(t, err)
		f, err := r.ReadFooter(file)
		if err != nil || r.Entry() != (index.Record{Id: r.ID(), Version: f.Version, Length: uint32(f.Length), Flags: f.Flags}) {
			t.Fatalf("%s has entry %+v but footer %+v, %v", r.Path(), r.Entry(), f, err)
		}
		Must(t, file.Close())
	}
	return count
}

func wantEntries(t *testing.T, s *store.Store, want int) {
	t.Helper()
	if got := checkEntries(t, s); got != want {
		t.Fatalf("%d replicas came from the index, want %d", got, want)
	}
}

// withoutIndex opens a store as release 609711c does: it neither sees nor writes an index.
func withoutIndex(o store.Options) store.Options {
	o.FS, o.Together = indexHidden{o.FS}, math.MaxInt32
	return o
}

type indexHidden struct{ disk.FS }

func (h indexHidden) OpenFile(name string, flag int, perm fs.FileMode) (disk.File, error) {
	if filepath.Base(name) == datadir.IndexName {
		return nil, fs.ErrNotExist
	}
	return h.FS.OpenFile(name, flag, perm)
}

func TestStartOpensOnlyUnindexedChunks(t *testing.T) {
	for _, stop := range []string{"clean", "kill", "power loss"} {
		mem := disk.NewMem()
		s := indexedStore(t, mem, "/data")
		Must(t, Write(s, Chunk(1), 1, 0, []byte("newer"), false))
		s.Identity().Advance()
		want := int32(1)
		switch stop {
		case "clean":
			Must(t, s.Close())
			want = 0
		case "kill":
			Abandon(s)
		default:
			mem = mem.CrashClone(1)
		}
		var opened atomic.Int32
		mem.SetHook(func(op disk.Op, name string) error {
			if op == disk.OpOpen && strings.Contains(name, chunkdir.ChunkPrefix) {
				opened.Add(1)
			}
			return nil
		})
		s = OpenJoined(t, indexOptions(mem, "/data"))
		if opened.Load() != want || s.Replicas().Count() != 3 || s.Replicas().State(1).Unclean != (want == 1) {
			t.Errorf("%s: opened %d files, found %v", stop, opened.Load(), s.Replicas().BucketStates(0, 1))
		}
		WantContent(t, s, 2, "old")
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
		Must(t, Write(s, Chunk(1), 1, 10*i, []byte("x"), false))
		Must(t, Write(s, Chunk(10+int(i)), 1, 0, []byte("x"), true))
		Must(t, s.Replicas().SyncIdle(0, 1))
		s.Volumes()[0].UpdateIndex(time.Hour)
	}
	if syncs != 1 {
		t.Errorf("%d syncs of the index", syncs)
	}
}

func TestUnusableIndexIsRebuilt(t *testing.T) {
	for name, spoil := range map[string]func(t *testing.T, mem *disk.Mem){
		"absent":       func(t *testing.T, mem *disk.Mem) { Must(t, mem.Remove(testIndex)) },
		"empty":        func(t *testing.T, mem *disk.Mem) { PutFile(t, mem, testIndex, "") },
		"bad header":   func(t *testing.T, mem *disk.Mem) { Flip(t, mem, testIndex, 30) },
		"bad record":   func(t *testing.T, mem *disk.Mem) { Flip(t, mem, testIndex, indexHeaderSize+9) },
		"newer format": func(t *testing.T, mem *disk.Mem) { PutFile(t, mem, testIndex, "DFSINDX2"+strings.Repeat("x", 100)) },
		"unreadable": func(_ *testing.T, mem *disk.Mem) {
			mem.Inject(disk.Fault{Op: disk.OpRead, Path: datadir.IndexName, Times: 1})
		},
		"foreign": func(t *testing.T, mem *disk.Mem) {
			raw := ContentOf(t, mem, testIndex)
			header, err := disk.DecodeWords(indexMagic, indexWords, raw[:indexHeaderSize])
			Must(t, err)
			header[0][0]++ // in the directory's UUID
			PutFile(t, mem, testIndex, string(disk.EncodeWords(indexMagic, header[0]...))+string(raw[indexHeaderSize:]))
		},
		"from before the stop": func(t *testing.T, mem *disk.Mem) {
			s := OpenJoined(t, indexOptions(mem, "/data"))
			earlier := ContentOf(t, mem, testIndex)
			Must(t, s.SetVersion(1, 2, false))
			Must(t, s.Close())
			PutFile(t, mem, testIndex, string(earlier))
		},
		"ignored by the previous release": func(t *testing.T, mem *disk.Mem) {
			s := OpenJoined(t, withoutIndex(DirOptions(mem, "/data")))
			Must(t, s.SetVersion(1, 2, false))
			Must(t, s.Close())
		},
	} {
		t.Run(name, func(t *testing.T) {
			mem := disk.NewMem()
			Must(t, indexedStore(t, mem, "/data").Close())
			spoil(t, mem)
			for _, want := range []int{0, 3} {
				s := OpenJoined(t, indexOptions(mem, "/data"))
				wantEntries(t, s, want)
				WantHealthy(t, s)
				WantContent(t, s, 2, "old")
				Must(t, s.Close())
			}
		})
	}
}

func TestCopiedIndexIsRebuilt(t *testing.T) {
	dir := t.TempDir()
	o := indexOptions(disk.OS, dir)
	s := OpenJoined(t, o)
	Must(t, Write(s, Chunk(1), 1, 0, []byte("x"), true))
	Must(t, s.Close())
	for path, want := range map[string]int{dir: 1, CopyDir(t, dir): 0} {
		s = OpenJoined(t, indexOptions(disk.OS, path))
		wantEntries(t, s, want)
		WantContent(t, s, 1, "x")
		Abandon(s)
	}
}

func TestFilesChangedByHandDuringAStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := disk.NewMem()
		s := indexedStore(t, mem, "/data")
		older := string(ContentOf(t, mem, ChunkFile(2)))
		Must(t, s.SetVersion(2, 2, false))
		Must(t, Write(s, Chunk(4), 1, 0, []byte("added"), true))
		Must(t, s.Replicas().SyncIdle(0, 1))
		added := string(ContentOf(t, mem, ChunkFile(4)))
		Must(t, s.Delete(4, 1, 1))
		Must(t, s.Close())
		time.Sleep(time.Second)
		Must(t, mem.Remove(ChunkFile(1)))
		PutFile(t, mem, "/x", older)
		Must(t, mem.Rename("/x", ChunkFile(2)))
		PutFile(t, mem, ChunkFile(4), added)
		for range 2 {
			s = OpenJoined(t, indexOptions(mem, "/data"))
			wantEntries(t, s, 1)
			WantContent(t, s, 2, "old")
			WantContent(t, s, 4, "added")
			if s.Replicas().Count() != 3 {
				t.Errorf("found %v", s.Replicas().BucketStates(0, 1))
			}
			Abandon(s)
		}
	})
}

// An overwrite in place changes no name, so only the first use of the file can find it.
func TestFileOverwrittenByHandOverridesItsEntry(t *testing.T) {
	for name, use := range map[string]func(t *testing.T, s *store.Store){
		"read": func(t *testing.T, s *store.Store) {
			_, err := Read(t, s, Chunk(1), 1, 0, 10)
			WantKind(t, "read", err, proto.NoReplica)
		},
		"write": func(t *testing.T, s *store.Store) {
			WantKind(t, "write", Write(s, Chunk(1), 1, 0, []byte("x"), true), proto.NoReplica)
		},
		"raise":  func(t *testing.T, s *store.Store) { WantKind(t, "raise", s.SetVersion(1, 2, false), proto.NoReplica) },
		"delete": func(t *testing.T, s *store.Store) { WantKind(t, "delete", s.Delete(1, 1, 1), proto.WrongVersion) },
		"copy": func(t *testing.T, s *store.Store) {
			WantKind(t, "copy", s.Copy(t.Context(), 1, 2, SourceOf(s, 2)), proto.WrongVersion)
		},
		"scrub": func(t *testing.T, s *store.Store) { Must(t, s.Verify(t.Context(), 1)) },
		"doubt": func(t *testing.T, s *store.Store) { Must(t, s.Replicas().MarkAllUnclean(nil, replica.Outdated)) },
	} {
		t.Run(name, func(t *testing.T) {
			other := disk.NewMem()
			Must(t, Write(OpenJoined(t, DirOptions(other, "/data")), Chunk(1), 5, 0, []byte("newer"), true))
			mem := disk.NewMem()
			Must(t, indexedStore(t, mem, "/data").Close())
			PutFile(t, mem, ChunkFile(1), string(ContentOf(t, other, ChunkFile(1))))
			s := OpenJoined(t, indexOptions(mem, "/data"))
			use(t, s)
			if st := s.Replicas().State(1); st.Version != 5 || !st.Unclean || st.Complete || st.Corrupt {
				t.Fatalf("reported as %v", st)
			}
			if _, err := mem.Stat(testIndex); !os.IsNotExist(err) {
				t.Errorf("the wrong index is kept: %v", err)
			}
			Must(t, s.MakeAuthoritative(1, 5))
			if got, err := Read(t, s, Chunk(1), 5, 0, 10); err != nil || string(got) != "newer" {
				t.Errorf("%q, %v", got, err)
			}
			s.Volumes()[0].RebuildIndex(t.Context())
			Must(t, s.Close())
			wantEntries(t, OpenJoined(t, indexOptions(mem, "/data")), 3)
		})
	}
}

func TestDamagedFileWithAnEntryIsLostAtFirstUse(t *testing.T) {
	for _, damage := range []func(mem *disk.Mem){
		func(mem *disk.Mem) { Truncate(t, mem, chunkfile.Layout(Capacity).FileSize()-1) },
		func(mem *disk.Mem) { Flip(t, mem, ChunkFile(1), Capacity+33) },
	} {
		mem := disk.NewMem()
		Must(t, indexedStore(t, mem, "/data").Close())
		damage(mem)
		s := OpenJoined(t, indexOptions(mem, "/data"))
		_, err := Read(t, s, Chunk(1), 1, 0, 3)
		WantKind(t, "read", err, proto.DataCorrupt)
		Must(t, s.Close())
		s = OpenJoined(t, indexOptions(mem, "/data"))
		if wantEntries(t, s, 2); !s.Replicas().State(1).Corrupt {
			t.Error("a restart forgot the damage")
		}
	}
}

func TestIndexGivesWayOnAFullDisk(t *testing.T) {
	mem := disk.NewMem()
	s := indexedStore(t, mem, "/data")
	free := mem.Inject(disk.Fault{Op: disk.OpWrite, Path: "index*", Err: syscall.ENOSPC})
	stuck := mem.Inject(disk.Fault{Op: disk.OpSyncDir, Err: syscall.ENOSPC})
	WantKind(t, "while the entry may survive", s.SetVersion(1, 2, false), proto.NoSpace)
	Must(t, s.Delete(3, 1, 1))
	stuck()
	Must(t, s.SetVersion(1, 2, false))
	wantEntries(t, OpenJoined(t, indexOptions(mem.CrashClone(1), "/data")), 0)
	free()
	RefreshAll(s)
	s.Volumes()[0].RebuildIndex(t.Context())
	s.Volumes()[0].UpdateIndex(0)
	wantEntries(t, OpenJoined(t, indexOptions(mem.CrashClone(1), "/data")), 2)
}

func TestDirectoriesOpenInParallel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := disk.NewMem()
		Must(t, OpenJoined(t, DirOptions(mem, "/a", "/b")).Close())
		for _, name := range []string{datadir.StartsName, datadir.IndexName, "00"} {
			var arrived sync.WaitGroup
			arrived.Add(2)
			var seen sync.Map
			mem.SetHook(func(op disk.Op, path string) error {
				if filepath.Base(path) == name && (op != disk.OpOpen && op != disk.OpStat && op != disk.OpRead || name == datadir.IndexName) {
					if _, again := seen.LoadOrStore(path, nil); !again {
						arrived.Done()
						arrived.Wait() // deadlocks unless the other directory gets here too
					}
				}
				return nil
			})
			Must(t, OpenJoined(t, DirOptions(mem, "/a", "/b")).Close())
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
		s := OpenJoined(t, o)
		ctx, stop := context.WithCancel(t.Context())
		var group sync.WaitGroup
		group.Go(func() { s.Volumes()[0].MaintainIndex(ctx, replica.IndexChecks*time.Second) })
		for n := range 8 {
			group.Go(func() {
				random := rand.New(rand.NewPCG(uint64(n), 1))
				for v := proto.Version(1); syncx.SleepUntil(ctx, time.Now().Add(time.Duration(1+random.IntN(20))*time.Second)); v++ {
					if err := s.SetVersion(proto.ChunkID(n), v, true); err != nil {
						t.Error(err)
					}
				}
			})
		}
		entries := 0
		for second := range uint64(300) {
			time.Sleep(time.Second)
			Must(t, s.Replicas().SyncIdle(0, 1))
			if second%10 == 0 {
				entries += checkEntries(t, OpenJoined(t, indexOptions(mem.CrashClone(second), "/data")))
			}
		}
		stop()
		group.Wait()
		if records := s.Volumes()[0].Index().Records(); entries == 0 || records > 3*8+replica.IndexSlack {
			t.Errorf("%d entries were checked; the index has %d records", entries, records)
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

func (l *indexLife) options(mem *disk.Mem) store.Options {
	o := indexOptions(mem, "/a", "/b")
	o.OpenChunks = 2
	return o
}

// step ignores errors, because any operation may meet a fault.
func (l *indexLife) step(s *store.Store) {
	id, vol := proto.ChunkID(l.random.IntN(5)), s.Volumes()[l.random.IntN(2)]
	v := proto.Version(max(1, s.Replicas().State(id).GetVersion()))
	switch l.random.IntN(14) {
	case 0, 1:
		_ = Write(s, Chunk(int(id)), v, uint64(l.random.IntN(9000)), []byte("x"), true)
	case 2:
		_ = s.MakeAuthoritative(id, v+proto.Version(l.random.IntN(2)))
	case 3:
		_ = s.AdoptUnclean(id, v+1)
	case 4:
		_ = s.Delete(id, v, 1)
		_ = s.SetVersion(id, v+1, l.random.IntN(2) == 0)
	case 5:
		_ = s.Copy(l.t.Context(), id, v+1, func(context.Context, uint64, []byte, []uint32) (int, error) { return 0, nil })
	case 6:
		if r := s.Replicas().Find(id); r != nil {
			_ = r.MarkUnclean(replica.Copied)
		}
	case 7:
		_ = s.Replicas().Quarantine(id, 1<<60, false)
		for id, q := range s.Replicas().Reinstatable(s.Volumes()[:l.random.IntN(3)]) {
			_ = s.Replicas().Reinstate(id, q)
		}
	case 8:
		RefreshAll(s)
		s.Identity().Advance()
	case 9:
		if s.Replicas().BatchSize() == 1 && vol.Index().Writable() {
			_ = vol.Index().Rewrite(Capacity)
		}
	case 10:
		vol.UpdateIndex(0)
	default:
		_ = s.Replicas().SyncIdle(0, 1)
		vol.RebuildIndex(l.t.Context())
		vol.UpdateIndex(0)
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
		ofIndex := strings.Contains(name, datadir.IndexName)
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
	if s, err := store.Open(o); err == nil {
		for range 30 {
			l.step(s)
		}
		if l.random.IntN(2) == 0 {
			_ = s.Close()
		} else {
			Abandon(s)
		}
	}
	l.mem.SetHook(nil)
	if len(images) > 0 && l.random.IntN(3) == 0 {
		l.mem, images = images[0], images[1:]
	}
	for _, mem := range append(images, l.mem) {
		s := OpenJoined(l.t, l.options(mem))
		l.entries += checkEntries(l.t, s)
		Abandon(s)
	}
}

func TestIndexNeverContradictsTheFiles(t *testing.T) {
	testsize.Exhaustive(t)
	entries := 0
	for seed := range uint64(testsize.Seeds(t, 5, int(*indexSeeds))) {
		l := &indexLife{t: t, random: rand.New(rand.NewPCG(seed, 35)), mem: disk.NewMem()}
		Must(t, OpenJoined(t, l.options(l.mem)).Close())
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
	Abandon(indexedStore(t, mem, "/data"))
	Must(t, mem.Remove(ChunkFile(1)))
	s := OpenJoined(t, indexOptions(mem, "/data"))
	Must(t, s.SetVersion(1, 5, true))
	wantEntries(t, OpenJoined(t, indexOptions(mem.CrashClone(1), "/data")), 2)
}
