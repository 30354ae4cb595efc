package scrub

import (
	"bytes"
	"context"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/internal/background"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
)

// scrubFor scrubs the store's first volume for some time.
func scrubFor(t *testing.T, s *store.Store, period, length time.Duration) *scrubber {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), length)
	defer cancel()
	sc := newScrubber(s, s.Volumes()[0], period)
	sc.run(ctx)
	return sc
}

// L13: the scrub finds every kind of damage to a chunk's file, whether the file is
// open or not, and nothing else; the master is told at once.
func TestScrubFindsDamage(t *testing.T) {
	testsize.Exhaustive(t)
	const length = 600_000 // more than one piece
	l := chunkfile.Layout(Capacity)
	change := func(name string, do func(f disk.File) error) func(*testing.T, *disk.Mem) {
		return func(t *testing.T, mem *disk.Mem) {
			f, err := mem.OpenFile(name, os.O_RDWR, 0)
			Must(t, err)
			Must(t, do(f))
			Must(t, f.Close())
		}
	}
	truncated := func(size int64) func(*testing.T, *disk.Mem) {
		return change(ChunkFile(2), func(f disk.File) error { return f.Truncate(size) })
	}
	flipped := func(at int64) func(*testing.T, *disk.Mem) {
		return func(t *testing.T, mem *disk.Mem) { Flip(t, mem, ChunkFile(2), at) }
	}
	for name, damage := range map[string]func(t *testing.T, mem *disk.Mem){
		"nothing":               func(*testing.T, *disk.Mem) {},
		"first byte":            flipped(0),
		"second piece":          flipped(300_000),
		"behind the length":     flipped(length + 10),
		"entry":                 flipped(l.TableAt() + 40*chunkfile.EntrySize),
		"footer's magic":        flipped(l.FooterAt()),
		"footer's version":      flipped(l.FooterAt() + 32),
		"footer's length":       flipped(l.FooterAt() + 41),
		"cut within the data":   truncated(4096),
		"cut within the footer": truncated(l.FooterAt() + 10),
		"cut within the table":  truncated(l.FileSize() - 1),
		"empty":                 truncated(0),
		"too long":              truncated(l.FileSize() + 1),
		"gone":                  func(t *testing.T, mem *disk.Mem) { Must(t, mem.Remove(ChunkFile(2))) },
		"another chunk's file": func(t *testing.T, mem *disk.Mem) {
			Must(t, disk.ReplaceFile(mem, ChunkFile(2), ContentOf(t, mem, ChunkFile(3)), 0o644))
		},
		"an older version of it": func(t *testing.T, mem *disk.Mem) {
			Must(t, disk.ReplaceFile(mem, ChunkFile(2), ContentOf(t, mem, "/older"), 0o644))
		},
		"a lost write": change(ChunkFile(2), func(f disk.File) error { return f.PunchHole(8192, 4096) }),
		"unreadable sector": func(t *testing.T, mem *disk.Mem) {
			mem.Inject(disk.Fault{Op: disk.OpRead, Path: filepath.Base(ChunkFile(2)), Err: syscall.EIO, After: 2, Times: 1})
		},
		"file cannot be opened": func(t *testing.T, mem *disk.Mem) {
			mem.Inject(disk.Fault{Op: disk.OpOpen, Path: filepath.Base(ChunkFile(2)), Err: syscall.EIO})
		},
	} {
		for _, open := range []bool{true, false} {
			t.Run(name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					mem := disk.NewMem()
					s := OpenJoined(t, DirOptions(mem, "/data"))
					random := rand.New(rand.NewPCG(1, 1))
					for n := 1; n <= 3; n++ {
						Must(t, Write(s, Chunk(n), 1, 0, RandomBytes(random, length), true))
						Must(t, s.Sync(Chunk(n), 1))
					}
					Must(t, disk.ReplaceFile(mem, "/older", ContentOf(t, mem, ChunkFile(2)), 0o644))
					Must(t, s.SetVersion(2, 2, false))
					if !open {
						Must(t, s.Replicas().SyncIdle(0, 1))
						CloseAll(s)
					}
					s.Replicas().Changes().Take(100)
					damage(t, mem)
					sc := scrubFor(t, s, time.Hour, time.Minute)
					want := []proto.ChunkID{2}
					if name == "nothing" {
						want = nil
					}
					if got := CorruptChunks(s); !slices.Equal(got, want) {
						t.Errorf("reported as bad: %v", got)
					}
					if ids, _ := s.Replicas().Changes().Take(100); !slices.Equal(ids, want) || len(s.Replicas().Changes().Woken()) != len(want) {
						t.Errorf("told with the next heartbeat: %v", ids)
					}
					if sc.progress.Passes != 1 || int(sc.progress.Damaged) != len(want) {
						t.Errorf("%+v", sc.progress)
					}
				})
			})
		}
	}
}

// L19: a pass takes the period, however much there is, unless the floor is faster.
func TestScrubRate(t *testing.T) {
	for _, c := range []struct {
		name          string
		left          int64
		gone          time.Duration // of the period
		atLeast, most float64
	}{
		{"14 TB in 14 days", 14e12, 0, 11e6, 12e6},
		{"half of the time left for it", 14e12, 7 * 24 * time.Hour, 22e6, 24e6},
		{"little", 1e9, 0, minRate, minRate},
		{"more than can be read", 1e15, 0, maxRate, maxRate},
		{"late", 1e9, 15 * 24 * time.Hour, maxRate, maxRate},
	} {
		now := time.Unix(1e9, 0)
		sc := scrubber{period: DefaultPeriod, left: c.left, progress: progress{Began: now.Add(-c.gone)}}
		if rate := sc.rate(now); rate < c.atLeast || rate > c.most {
			t.Errorf("%s: %.0f bytes a second", c.name, rate)
		}
	}
}

// On a disk that clients and other jobs never leave, the scrub yields, but keeps its period.
func TestScrubYields(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := OpenJoined(t, DirOptions(disk.NewMem(), "/data"))
		for n := 1; n <= 20; n++ {
			Must(t, Write(s, Chunk(n), 1, 0, make([]byte, 4096), true))
		}
		vol := s.Volumes()[0]
		defer vol.BeginRequest().End(0, 0)
		time.Sleep(time.Second)
		defer vol.Pace(background.With(t.Context()), 0, 0)()
		began := time.Now()
		newScrubber(s, vol, time.Hour).pass(t.Context())
		if took := time.Since(began); took < time.Hour/2 || took > time.Hour {
			t.Errorf("a pass took %v", took)
		}
	})
}

func TestOverdueScrubIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := disk.NewMem()
		s := OpenJoined(t, DirOptions(mem, "/data"))
		Must(t, Write(s, Chunk(1), 1, 0, make([]byte, 4096), true))
		vol := s.Volumes()[0]
		sc := newScrubber(s, vol, time.Hour)
		resume := Hang(mem, "/data/")
		go sc.pass(t.Context())
		wantAfterAnHour := func(overdue bool) {
			t.Helper()
			time.Sleep(time.Hour)
			if vol.Status().ScrubOverdue != overdue {
				t.Errorf("overdue is not %v", overdue)
			}
		}
		wantAfterAnHour(false)
		wantAfterAnHour(true)
		close(resume)
		wantAfterAnHour(false)
	})
}

// An interrupted pass resumes where it was, also in the next process, and there is a pause between
// passes.
func TestScrubKeepsItsProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := disk.NewMem()
		s := OpenJoined(t, DirOptions(mem, "/data"))
		const chunks = 10
		for n := 1; n <= chunks; n++ {
			Must(t, Write(s, Chunk(n), 1, 0, bytes.Repeat([]byte{1}, 500_000), true))
		}
		began := time.Now()
		first := scrubFor(t, s, time.Hour, 2*time.Second)
		if first.progress.After < 2 || first.progress.After > 6 {
			t.Fatalf("in two seconds at a MiB a second it got to %+v", first.progress)
		}
		Must(t, s.Close())
		s = Reopen(t, mem)
		Flip(t, mem, ChunkFile(1), 0)      // already passed
		Flip(t, mem, ChunkFile(chunks), 0) // still ahead
		second := scrubFor(t, s, time.Hour, 10*time.Second)
		if got := CorruptChunks(s); !slices.Equal(got, []proto.ChunkID{chunks}) || second.progress.Passes != 1 || !second.progress.Began.Equal(began.Truncate(time.Second)) {
			t.Errorf("found %v, %+v", got, second.progress)
		}
		third := scrubFor(t, s, time.Hour, 2*time.Minute)
		if got := CorruptChunks(s); len(got) != 1 || third.progress.Passes != 1 {
			t.Errorf("the next pass began at once: %+v", third.progress)
		}
		fourth := scrubFor(t, s, time.Hour, 3*time.Minute)
		if got := CorruptChunks(s); len(got) != 2 || fourth.progress.Passes != 2 || fourth.progress.Damaged != 2 {
			t.Errorf("found %v, %+v", got, fourth.progress)
		}
		Must(t, s.Close())
	})
}

func TestRestartsDoNotHideTheAgeOfAScrub(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := disk.NewMem()
		s := OpenJoined(t, DirOptions(mem, "/data"))
		Must(t, Write(s, Chunk(1), 1, 0, bytes.Repeat([]byte{1}, 900_000), true))
		restart := func(length time.Duration) {
			Must(t, s.Close())
			s = Reopen(t, mem)
			scrubFor(t, s, time.Hour, length)
		}
		began := time.Now()
		if restart(time.Millisecond); s.Disks()[0].ScrubFinished != 0 {
			t.Fatal("the first pass was not interrupted")
		}
		time.Sleep(time.Hour)
		restart(time.Millisecond)
		if got := s.Volumes()[0].ScrubStart(); !got.Equal(began) {
			t.Errorf("the first pass began at %v, not at %v", began, got)
		}
		restart(time.Minute)
		finished := s.Disks()[0].ScrubFinished
		if restart(time.Second); finished == 0 || s.Disks()[0].ScrubFinished != finished {
			t.Errorf("the last pass ended at %d, and after a restart: %v", finished, s.Disks()[0])
		}
		Must(t, s.Close())
	})
}

func TestProgressFormat(t *testing.T) {
	p := progress{Began: time.Unix(1_700_000_000, 0).UTC(), After: 4711, Finished: time.Unix(1_600_000_000, 0).UTC(), Passes: 3, Damaged: 1}
	const want = "distrifs scrub, format 1\n" +
		`{"began":"2023-11-14T22:13:20Z","after":4711,"finished":"2020-09-13T12:26:40Z","passes":3,"damaged":1}` +
		"\ncrc32c e6af9a6a\n"
	if got := string(p.encode()); got != want {
		t.Errorf("got %q", got)
	}
	if got, err := decodeProgress([]byte(want)); err != nil || got != p {
		t.Errorf("got %+v, %v", got, err)
	}
	mem := disk.NewMem()
	s := OpenJoined(t, DirOptions(mem, "/data"))
	Must(t, saveProgress(s.Volumes()[0].Dir, p))
	Flip(t, mem, "/data/scrub", 40)
	if got := loadProgress(s.Volumes()[0].Dir); got != (progress{}) {
		t.Errorf("believed %+v", got)
	}
}

func FuzzDecodeProgress(f *testing.F) {
	f.Add(progress{Began: time.Unix(1, 0), After: 1}.encode())
	f.Add([]byte(progressFirst + "{}\ncrc32c 00000000\n"))
	f.Add([]byte(""))
	f.Fuzz(func(t *testing.T, text []byte) {
		p, err := decodeProgress(text)
		if err != nil {
			return
		}
		if again, err := decodeProgress(p.encode()); err != nil || again.After != p.After {
			t.Errorf("%+v became %+v, %v", p, again, err)
		}
	})
}
