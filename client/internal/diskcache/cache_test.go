package diskcache

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
)

const root = "/cache/" + formatName

func config(fsys disk.FS) Config {
	return Config{
		FS: fsys, Dir: "/cache", Size: MinSize, MaxFiles: 1 << 10, QueueSize: 4 * PieceSize,
		Random: rand.New(rand.NewPCG(1, 2)).Uint64, Logger: slog.New(slog.DiscardHandler),
	}
}

// open returns a cache that has listed its directory. It must run in fake time.
func open(t *testing.T, cfg Config) *Cache {
	c := Open(cfg)
	t.Cleanup(func() {
		if !c.closed {
			c.Close()
		}
	})
	synctest.Wait()
	return c
}

func inMemory(t *testing.T, test func(t *testing.T, mem *disk.Mem)) {
	synctest.Test(t, func(t *testing.T) { test(t, disk.NewMem()) })
}

func file(ino int, size int64) *Key {
	return &Key{Epoch: 1, Inode: proto.InodeID(ino), Change: 1, Size: size}
}

// content differs in every block of every key.
func content(key *Key, off int64, n int) []byte {
	p := make([]byte, n)
	for at := 0; at < n; at++ {
		here := off + int64(at)
		p[at] = byte(here + here>>12 + here>>20 + int64(key.Epoch+3*uint64(key.Inode)+7*key.Change) + key.Size)
	}
	return p
}

func buffer(p []byte) *pipeline.Buffer {
	b := pipeline.GetBuffer(len(p))
	copy(b.Bytes, p)
	return b
}

func eachPiece(key *Key, fn func(off int64, n int)) {
	for off := int64(0); off < key.Size; off += PieceSize {
		fn(off, int(min(PieceSize, key.Size-off)))
	}
}

func put(c *Cache, key *Key) {
	eachPiece(key, func(off int64, n int) {
		c.Put(key, buffer(content(key, off, n)), off)
		synctest.Wait()
	})
}

func store(c *Cache, key *Key) error {
	return c.Store(context.Background(), key, buffer(content(key, 0, int(key.Size))), 0)
}

// hit reads a range, which must be right if it is there.
func hit(t *testing.T, c *Cache, key *Key, off int64, n int) bool {
	t.Helper()
	p := make([]byte, n)
	ok := c.Read(t.Context(), key, p, off)
	if want := content(key, off, n); ok && !bytes.Equal(p, want) {
		t.Fatalf("wrong bytes at %d of %+v", off, *key)
	}
	return ok
}

func want(t *testing.T, c *Cache, key *Key, cached bool) {
	t.Helper()
	eachPiece(key, func(off int64, n int) {
		t.Helper()
		if got := hit(t, c, key, off, n); got != cached {
			t.Fatalf("%+v at %d: cached is %v", *key, off, got)
		}
	})
}

func pathOf(key *Key, off int64) string { return filepath.Join(root, key.segmentAt(off).path()) }

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func writeFile(t *testing.T, fsys disk.FS, name string, data []byte) {
	t.Helper()
	check(t, fsys.MkdirAll(filepath.Dir(name), disk.PrivateDir))
	check(t, disk.ReplaceFile(fsys, name, data, disk.PrivateFile))
}

func readFile(t *testing.T, fsys disk.FS, name string) []byte {
	t.Helper()
	data, err := disk.ReadFile(fsys, name, 2*segmentSize)
	check(t, err)
	return data
}

// segments lists the files in the subdirectories, and sums up their sizes.
func segments(t *testing.T, fsys disk.FS) (names []string, size int64) {
	for n := range uint64(fanOut) {
		entries, err := fsys.ReadDir(filepath.Join(root, subdirectory(n)))
		check(t, err)
		for _, e := range entries {
			name := filepath.Join(root, subdirectory(n), e.Name())
			names, size = append(names, name), size+int64(disk.SpaceOf(fsys, name))
		}
	}
	return names, size
}

func TestDataOutlastsTheProcess(t *testing.T) {
	inMemory(t, func(t *testing.T, mem *disk.Mem) {
		c, key := open(t, config(mem)), file(1, segmentSize+5000)
		want(t, c, key, false)
		put(c, key)
		c.Close()
		c = open(t, config(mem))
		want(t, c, key, true)
		for _, r := range [][2]int64{{1, 1}, {4095, 2}, {PieceSize - 7, 7}, {segmentSize + 4999, 1}, {segmentSize + 1, 4999}} {
			if !hit(t, c, key, r[0], int(r[1])) {
				t.Errorf("%d bytes at %d are missing", r[1], r[0])
			}
		}
		if s := c.Stats(); s.Hits != uint64(key.Size)+5010 || s.Errors != 0 || s.Used < key.Size {
			t.Errorf("%+v", s)
		}
	})
}

func TestOnlyStoredBlocksHit(t *testing.T) {
	inMemory(t, func(t *testing.T, mem *disk.Mem) {
		c, key := open(t, config(mem)), file(1, PieceSize)
		c.Put(key, buffer(content(key, 2*blockSize, blockSize)), 2*blockSize)
		synctest.Wait()
		for block, cached := range []bool{false, false, true, false} {
			if hit(t, c, key, int64(block)*blockSize, blockSize) != cached {
				t.Errorf("block %d: want cached %v", block, cached)
			}
		}
		if hit(t, c, key, 2*blockSize, blockSize+1) || c.Stats().Errors != 0 {
			t.Errorf("a partial hit, or errors: %+v", c.Stats())
		}
	})
}

// Neither the index nor a file's name may be all that tells keys apart.
func TestEveryPartOfAKeyCounts(t *testing.T) {
	old := file(1, 2*blockSize)
	for name, key := range map[string]*Key{
		"epoch":      {Epoch: 2, Inode: 1, Change: 1, Size: old.Size},
		"generation": {Epoch: 1, Inode: 1<<32 | 1, Change: 1, Size: old.Size},
		"change":     {Epoch: 1, Inode: 1, Change: 2, Size: old.Size},
		"size":       {Epoch: 1, Inode: 1, Change: 1, Size: old.Size + 1},
	} {
		t.Run(name, func(t *testing.T) {
			inMemory(t, func(t *testing.T, mem *disk.Mem) {
				c := open(t, config(mem))
				put(c, old)
				want(t, c, key, false)
				c.Close()
				check(t, mem.Rename(pathOf(old, 0), pathOf(key, 0)))
				if hit(t, open(t, config(mem)), key, 0, blockSize) {
					t.Error("it hit another key's file")
				}
			})
		})
	}
}

func TestNewVersionReplacesTheOld(t *testing.T) {
	inMemory(t, func(t *testing.T, mem *disk.Mem) {
		c, key := open(t, config(mem)), file(1, blockSize)
		for ; key.Change < 5; key.Change++ {
			put(c, key)
		}
		if names, _ := segments(t, mem); len(names) != 1 || c.Stats().Used != 2*blockSize {
			t.Errorf("%v, %+v", names, c.Stats())
		}
	})
}

func TestDamageIsAMissAndHeals(t *testing.T) {
	key := file(1, 3*blockSize)
	swap := func(p []byte, a, b, n int) {
		first := slices.Clone(p[a : a+n])
		copy(p[a:], p[b:b+n])
		copy(p[b:], first)
	}
	for name, damage := range map[string]func([]byte) []byte{
		"data bit":  func(p []byte) []byte { p[5000] ^= 1; return p },
		"tag bit":   func(p []byte) []byte { p[len(p)-1] ^= 1; return p },
		"lost data": func(p []byte) []byte { clear(p[:blockSize]); return p },
		"cut":       func(p []byte) []byte { return p[:len(p)-1] },
		"empty":     func([]byte) []byte { return nil },
		"blocks swapped with their tags": func(p []byte) []byte {
			swap(p, 0, blockSize, blockSize)
			swap(p, 3*blockSize, 3*blockSize+tagSize, tagSize)
			return p
		},
	} {
		t.Run(name, func(t *testing.T) {
			inMemory(t, func(t *testing.T, mem *disk.Mem) {
				c := open(t, config(mem))
				put(c, key)
				writeFile(t, mem, pathOf(key, 0), damage(readFile(t, mem, pathOf(key, 0))))
				want(t, c, key, false)
				put(c, key)
				want(t, c, key, true)
			})
		})
	}
}

func TestPowerLossGivesNoWrongByte(t *testing.T) {
	inMemory(t, func(t *testing.T, mem *disk.Mem) {
		c, key := open(t, config(mem)), file(1, 16*blockSize)
		put(c, key)
		for _, dir := range []string{"/", "/cache", root, filepath.Dir(pathOf(key, 0))} {
			check(t, mem.SyncDir(dir))
		}
		lost := 0
		for seed := range uint64(20) {
			c := open(t, config(mem.CrashClone(seed)))
			for off := int64(0); off < key.Size; off += blockSize {
				if !hit(t, c, key, off, blockSize) {
					lost++
				}
			}
		}
		if lost == 0 {
			t.Error("no block was lost")
		}
	})
}

func TestLimitsHold(t *testing.T) {
	for name, size := range map[string]int64{"size": PieceSize, "files": 10} {
		t.Run(name, func(t *testing.T) {
			inMemory(t, func(t *testing.T, mem *disk.Mem) {
				cfg := config(mem)
				cfg.MaxFiles, cfg.Size = 20, 8*PieceSize
				within := func(c *Cache) {
					t.Helper()
					names, space := segments(t, mem)
					if used := c.Stats().Used; len(names) > cfg.MaxFiles || space > used || used > cfg.Size || len(names) < 3 {
						t.Fatalf("%d files of %d bytes, counted as %d", len(names), space, used)
					}
				}
				c := open(t, cfg)
				for ino := 1; ino <= 30; ino++ {
					put(c, file(ino, size))
				}
				within(c)
				want(t, c, file(30, size), true)
				c.Close()
				cfg.MaxFiles, cfg.Size = cfg.MaxFiles/2, cfg.Size/2
				within(open(t, cfg))
			})
		})
	}
}

// Jobs of one batch displace each other, and must leave no file that the index lacks.
func TestBatchLeavesNoStrayFile(t *testing.T) {
	inMemory(t, func(t *testing.T, mem *disk.Mem) {
		cfg := config(mem)
		cfg.MaxFiles = 2
		c := open(t, cfg)
		mem.SetHook(func(disk.Op, string) error { time.Sleep(time.Millisecond); return nil })
		for n := range 40 {
			key := &Key{Epoch: 1, Inode: proto.InodeID(1 + n/2), Change: uint64(n), Size: 10}
			c.Put(key, buffer(content(key, 0, 10)), 0)
		}
		time.Sleep(time.Minute)
		if names, _ := segments(t, mem); len(names) != 2 {
			t.Errorf("the files are %v", names)
		}
		want(t, c, &Key{Epoch: 1, Inode: 20, Change: 39, Size: 10}, true)
	})
}

// scan reads files and stores what is missing. It returns the hits.
func scan(t *testing.T, c *Cache, first, count int) (hits int) {
	for ino := first; ino < first+count; ino++ {
		if key := file(ino, 10); hit(t, c, key, 0, 10) {
			hits++
		} else {
			put(c, key)
		}
	}
	return hits
}

func TestEviction(t *testing.T) {
	inMemory(t, func(t *testing.T, mem *disk.Mem) {
		cfg := config(mem)
		cfg.MaxFiles = 200
		c := open(t, cfg)
		scan(t, c, 1, 200)
		scan(t, c, 1001, 180)
		if hits := scan(t, c, 1001, 180); hits != 180 {
			t.Errorf("a new set that fits had %d hits of 180", hits)
		}
		scan(t, c, 2001, 250)
		scan(t, c, 2001, 250)
		if hits := scan(t, c, 2001, 250); hits < 100 {
			t.Errorf("a set of 250 files had %d hits in a cache of 200", hits)
		}
	})
}

func TestFullDiskIsLeftItsReserve(t *testing.T) {
	inMemory(t, func(t *testing.T, mem *disk.Mem) {
		const capacity = 10 << 20
		mem.SetCapacity(capacity)
		c := open(t, config(mem))
		for ino := 1; ino <= 100; ino++ {
			put(c, file(ino, 128<<10))
			if _, free, _ := mem.Usage("/"); free < capacity/reserveShare/2 {
				t.Fatalf("%d bytes are free", free)
			}
		}
		want(t, c, file(100, 128<<10), true)
		stop := mem.Inject(disk.Fault{Op: disk.OpWrite, Err: syscall.ENOSPC, Partial: true})
		if err := store(c, file(101, PieceSize)); err != errFull {
			t.Errorf("stored with %v", err)
		}
		want(t, c, file(101, PieceSize), false)
		stop()
		check(t, store(c, file(101, blockSize)))
	})
}

func TestEveryFailureIsAMiss(t *testing.T) {
	for _, op := range []disk.Op{disk.OpOpen, disk.OpMkdir, disk.OpRemove, disk.OpReadDir, disk.OpStat, disk.OpLock, disk.OpUsage, disk.OpRead, disk.OpWrite} {
		for after := range 4 {
			inMemory(t, func(t *testing.T, mem *disk.Mem) {
				stop := mem.Inject(disk.Fault{Op: op, After: after, Partial: true})
				c, key := open(t, config(mem)), file(1, 2*blockSize)
				for ; key.Change < 5; key.Change++ {
					put(c, key)
					hit(t, c, key, 0, int(key.Size))
				}
				stop()
				time.Sleep(bypassTime)
				put(c, key)
				want(t, c, key, true)
			})
		}
	}
}

func TestHungDiskCostsOneTimeout(t *testing.T) {
	inMemory(t, func(t *testing.T, mem *disk.Mem) {
		c, key := open(t, config(mem)), file(1, PieceSize)
		put(c, key)
		resume := make(chan struct{})
		mem.SetHook(func(disk.Op, string) error { <-resume; return nil })
		began := time.Now()
		for ino := 2; ino < 20; ino++ {
			want(t, c, key, false)
			put(c, file(ino, PieceSize))
			time.Sleep(time.Minute)
		}
		if waited := time.Since(began) - 18*time.Minute; waited != readTimeout {
			t.Errorf("the calls waited %v", waited)
		}
		if s := c.Stats(); s.Dropped != 14*PieceSize || s.Errors != 1 {
			t.Errorf("%+v", s)
		}
		if err := store(c, file(20, 1)); err != errSlow {
			t.Errorf("stored with %v", err)
		}

		began = time.Now()
		second := Open(config(mem))
		want(t, second, key, false)
		if second.Close(); time.Since(began) != readTimeout+closeTimeout {
			t.Errorf("opening and closing took %v", time.Since(began))
		}

		close(resume)
		time.Sleep(2 * bypassTime)
		want(t, c, key, true)
	})
}

func TestInterruptedReadDoesNotBlameTheDisk(t *testing.T) {
	inMemory(t, func(t *testing.T, mem *disk.Mem) {
		c, key := open(t, config(mem)), file(1, blockSize)
		put(c, key)
		mem.SetHook(func(disk.Op, string) error { time.Sleep(10 * time.Millisecond); return nil })
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		p := make([]byte, blockSize)
		if c.Read(ctx, key, p, 0) {
			t.Error("it did not wait")
		}
		time.Sleep(time.Second)
		if want(t, c, key, true); !bytes.Equal(p, make([]byte, blockSize)) || c.Stats().Errors != 0 {
			t.Errorf("the abandoned read has changed its buffer, or failed: %+v", c.Stats())
		}
	})
}

func TestSecondProcessReadsAndThenTakesOver(t *testing.T) {
	inMemory(t, func(t *testing.T, mem *disk.Mem) {
		first, second := open(t, config(mem)), open(t, config(mem))
		put(first, file(1, 10))
		want(t, second, file(1, 10), true)
		if err := store(second, file(2, 10)); proto.KindOf(err) != proto.InUse {
			t.Errorf("the second stored with %v", err)
		}
		first.Close()
		check(t, store(second, file(2, 10)))
		want(t, second, file(1, 10), true)
		want(t, second, file(2, 10), true)
	})
}

func TestForeignFilesStay(t *testing.T) {
	inMemory(t, func(t *testing.T, mem *disk.Mem) {
		foreign := []string{"/cache/notes", "/cache/01/1-0-5", root + "/notes", root + "/01/notes", root + "/02/1-0-5",
			root + "/01/1-0-05", root + "/01/1-0-5.bak", root + "/01/41-0-5/inside", root + "/40/40-0-5"}
		for _, name := range foreign {
			writeFile(t, mem, name, []byte("mine"))
		}
		cfg := config(mem)
		cfg.MaxFiles = 1
		for range 2 {
			c := open(t, cfg)
			scan(t, c, 1, 70)
			c.Close()
		}
		for _, name := range foreign {
			if got := readFile(t, mem, name); string(got) != "mine" {
				t.Errorf("%s has %q", name, got)
			}
		}
	})
}

func onRealDisk(t *testing.T) Config {
	cfg := config(disk.OS)
	cfg.Dir = filepath.Join(t.TempDir(), "new", "cache")
	return cfg
}

func TestRemovedDirectoryIsMadeAgain(t *testing.T) {
	cfg := onRealDisk(t)
	c := Open(cfg)
	defer c.Close()
	check(t, store(c, file(1, 10)))
	check(t, os.RemoveAll(cfg.Dir))
	want(t, c, file(1, 10), false)
	check(t, store(c, file(2, 10)))
	check(t, filepath.WalkDir(cfg.Dir, func(name string, e fs.DirEntry, err error) error {
		if info, _ := e.Info(); info.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s has mode %v", name, info.Mode())
		}
		return err
	}))
	if s := c.Stats(); s.Used != blockSize || !c.Has(file(2, 10), 0) || c.Has(file(1, 10), 0) {
		t.Errorf("%+v", s)
	}
}

func TestDirectoryOfOthersIsNotUsed(t *testing.T) {
	cfg := onRealDisk(t)
	c := Open(cfg)
	check(t, store(c, file(1, 10)))
	c.Close()
	check(t, os.Chmod(filepath.Join(cfg.Dir, formatName), 0o777))
	c = Open(cfg)
	defer c.Close()
	if err := store(c, file(2, 10)); err == nil || errors.Is(err, errSlow) || !strings.Contains(err.Error(), "mode 700") {
		t.Errorf("stored with %v", err)
	}
	want(t, c, file(1, 10), false)
}
