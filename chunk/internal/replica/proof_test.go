package replica_test

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
)

// growingLog is chunk 1 as the last chunk of a file under construction.
type growingLog struct {
	t       *testing.T
	mem     *disk.Mem
	store   *store.Store
	content Model
	synced  int // bytes

	overwritten map[int]bool // bytes that may be old or new
}

const committed = 10 // bytes that the master knows of

func newGrowingLog(t *testing.T) *growingLog {
	l := &growingLog{t: t, mem: disk.NewMem(), overwritten: map[int]bool{}}
	l.store = newestStore(t, l.mem, "/data")
	l.append(RandomContent(committed))
	l.sync()
	return l
}

func (l *growingLog) write(off int, data []byte) {
	Must(l.t, Write(l.store, Chunk(1), 1, uint64(off), data, true))
	l.content.Write(uint64(off), data)
}

func (l *growingLog) append(data []byte) { l.write(len(l.content), data) }

func (l *growingLog) overwrite(off int) {
	l.overwritten[off] = true
	l.write(off, []byte{^l.content[off]})
}

func (l *growingLog) sync() {
	length := len(l.content)
	Must(l.t, l.store.Sync(Chunk(1), 1))
	l.synced = max(l.synced, length)
}

// survives checks that every power cut during step leaves a prefix of the log with all synced bytes.
func (l *growingLog) survives(step func()) {
	l.t.Helper()
	before := l.synced
	AfterPowerCuts(l.t, []*disk.Mem{l.mem}, step, func(cut disk.Cut) {
		if cut.Finished {
			before = l.synced
		}
		l.recovers(rebooted(l.t, cut), before)
	})
}

func (l *growingLog) recovers(s *store.Store, synced int) {
	l.t.Helper()
	Must(l.t, s.Replicas().DropUnproven(1, 2, committed))
	Must(l.t, s.MakeAuthoritative(1, 2))
	got, err := Read(l.t, s, Chunk(1), 2, 0, len(l.content)+1)
	if err != nil || len(got) < synced || len(got) > len(l.content) {
		l.t.Fatalf("%d bytes are left of %d, of which %d were synced; error %v", len(got), len(l.content), synced, err)
	}
	for i, b := range got {
		if b != l.content[i] && !l.overwritten[i] {
			l.t.Fatalf("byte %d of %d is %#x, which nobody wrote; %d were synced", i, len(got), b, synced)
		}
	}
}

func TestPowerCutsDuringSyncedAppends(t *testing.T) { // G1
	l := newGrowingLog(t)
	for _, record := range [][]byte{
		RandomContent(100),
		make([]byte, 700),   // zeros are data too
		RandomContent(5000), // the compact file is replaced
		slices.Concat(RandomContent(10), make([]byte, 2*chunkfile.BlockSize)),
	} {
		l.survives(func() { l.append(record); l.sync() })
	}
	l.survives(func() { l.overwrite(len(l.content) - 100) })
	l.survives(func() { l.append(RandomContent(300)); l.append(RandomContent(4000)) })
}

func TestPowerCutsDuringRandomAppends(t *testing.T) { // G1
	for seed := range uint64(testsize.Seeds(t, 1, 8)) {
		random, l := rand.New(rand.NewPCG(seed, 3)), newGrowingLog(t)
		for range 12 {
			l.survives(func() {
				switch random.IntN(8) {
				case 0, 1:
					l.sync()
				case 2:
					Must(t, l.store.Replicas().SyncIdle(0, 1))
				case 3:
					l.overwrite(len(l.content) - 1 - random.IntN(min(len(l.content), 3000)))
				case 4:
					l.append(make([]byte, 1+random.IntN(5000)))
				default:
					l.append(RandomBytes(random, 1+random.IntN(5000)))
				}
			})
		}
	}
}

// Writes and further syncs arrive while the disk works on a sync, and may reach it before that ends.
func TestWritesDuringASyncKeepItsProof(t *testing.T) { // G1
	for name, meanwhile := range map[string]func(*growingLog){
		"append":    func(l *growingLog) { l.append(RandomContent(5000)) },
		"overwrite": func(l *growingLog) { l.overwrite(len(l.content) - 1) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newGrowingLog(t)
				l.append(RandomContent(6000))
				l.sync()
				l.append(make([]byte, 300))
				synced := len(l.content)
				// The disk takes what was written before the sync began, and later reports that.
				began, report := make(chan struct{}), make(chan struct{})
				l.mem.SetHook(func(op disk.Op, _ string) error {
					if op == disk.OpSync {
						l.mem.SetHook(nil)
						Must(t, l.store.Volumes()[0].SyncAll())
						close(began)
						<-report
					}
					return nil
				})
				var calls sync.WaitGroup
				calls.Go(func() { Must(t, l.store.Sync(Chunk(1), 1)) })
				<-began
				end := sync.OnceFunc(func() { close(report); calls.Wait() })
				defer end()
				check := func(cut disk.Cut) { l.recovers(rebooted(t, cut), synced) }
				AfterPowerCuts(t, []*disk.Mem{l.mem}, func() {
					calls.Go(func() { meanwhile(l); Must(t, l.store.Sync(Chunk(1), 1)) })
					synctest.Wait()
				}, check)
				AfterPowerCuts(t, []*disk.Mem{l.mem}, end, check)
			})
		})
	}
}

// The master may return only after the chunkserver has synced, restarted, or lost power again.
func TestProofOutlastsRestarts(t *testing.T) { // G1
	l := newGrowingLog(t)
	l.append(RandomContent(6000))
	l.sync()
	l.append(make([]byte, 300))
	l.sync()
	AfterPowerCuts(t, []*disk.Mem{l.mem}, func() { l.append(RandomContent(5000)) }, func(cut disk.Cut) {
		s := rebooted(t, cut)
		Must(t, s.Replicas().AdoptUnclean(1, 2))
		Must(t, s.Close())
		l.recovers(bootStore(t, cut.Disks[0].CrashClone(1), "third", "/data"), l.synced)
	})
}

func TestSyncedAppendCostsOneFlush(t *testing.T) {
	l := newGrowingLog(t)
	l.append(RandomContent(50_000))
	l.sync()
	syncs, writes := l.mem.Calls(disk.OpSync), l.mem.Calls(disk.OpWrite)
	for range 5 {
		l.append(make([]byte, 1000))
		l.sync()
	}
	if syncs, writes = l.mem.Calls(disk.OpSync)-syncs, l.mem.Calls(disk.OpWrite)-writes; syncs != 5 || writes != 3*5 {
		t.Errorf("5 synced appends took %d syncs and %d writes", syncs, writes)
	}
}

func TestNoProofBelowFeatureLevel17(t *testing.T) {
	mem := disk.NewMem()
	s := OpenJoined(t, DirOptions(mem, "/data"))
	s.Identity().LearnLevel(proto.OldestLevel)
	for off := range uint64(3) {
		Must(t, Write(s, Chunk(1), 1, off*50_000, bytes.Repeat([]byte("x"), 50_000), true))
		Must(t, s.Sync(Chunk(1), 1))
	}
	r := s.Replicas().Find(1)
	if f, err := r.ReadFooter(r.File()); err != nil || f.Proof != (chunkfile.Proof{}) {
		t.Errorf("the footer has the proof %+v, error %v", f.Proof, err)
	}
}
