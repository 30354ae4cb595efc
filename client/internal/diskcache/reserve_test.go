package diskcache

import (
	"errors"
	"fmt"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/disk"
)

func TestIdleCacheGivesWay(t *testing.T) {
	for _, inherited := range []bool{false, true} {
		inMemory(t, func(t *testing.T, mem *disk.Mem) {
			const capacity, size = 2 << 20, 64 << 10
			mem.SetCapacity(capacity)
			c := open(t, config(mem))
			for ino := 1; ino <= 26; ino++ {
				put(c, file(ino, size))
			}
			if first := c; inherited {
				c = open(t, config(mem))
				first.Close()
			}
			for n := range 20 {
				writeFile(t, mem, fmt.Sprint("/logs/", n), make([]byte, size))
				time.Sleep(2 * reservePoll)
			}
			if _, free, _ := mem.Usage("/"); free < capacity/reserveShare || free > capacity/reserveShare+2*size {
				t.Errorf("inherited: %v: %d bytes are free", inherited, free)
			}
			want(t, c, file(26, size), true)
		})
	}
}

// fewInodes has 100 inodes, for segments and for others.
type fewInodes struct {
	*disk.Mem
	t      *testing.T
	others atomic.Int64
}

func (f *fewInodes) free() int64 {
	if _, err := f.Stat(root + "/" + markerName); err != nil {
		return 100
	}
	names, _ := segments(f.t, f.Mem)
	return 100 - f.others.Load() - int64(len(names))
}

func (f *fewInodes) Describe(string) (disk.FSInfo, error) {
	return disk.FSInfo{Inodes: 100, FreeInodes: uint64(max(f.free(), 0))}, nil
}

func TestInodesAreLeftTheirReserve(t *testing.T) {
	inMemory(t, func(t *testing.T, mem *disk.Mem) {
		fsys := &fewInodes{Mem: mem, t: t}
		c := open(t, config(fsys))
		scan(t, c, 1, 120)
		if free := fsys.free(); free < 5 {
			t.Errorf("the cache has left %d inodes", free)
		}
		for range 10 {
			fsys.others.Add(5)
			time.Sleep(2 * reservePoll)
			if free := fsys.free(); free != 5 {
				t.Fatalf("%d inodes are free", free)
			}
		}
		want(t, c, file(120, 10), true)
	})
}

func TestOpenErrorSaysWhyNothingIsStored(t *testing.T) {
	for want, prepare := range map[error]func(*testing.T, *disk.Mem){
		nil:           func(*testing.T, *disk.Mem) {},
		errShared:     func(t *testing.T, mem *disk.Mem) { open(t, config(mem)) },
		syscall.EROFS: func(_ *testing.T, mem *disk.Mem) { mem.Inject(disk.Fault{Op: disk.OpLock, Err: syscall.EROFS}) },
		errFull: func(t *testing.T, mem *disk.Mem) {
			writeFile(t, mem, "/logs/large", make([]byte, 1<<20))
			mem.SetCapacity(1<<20 + 2*blockSize)
		},
		errSlow: func(t *testing.T, mem *disk.Mem) {
			mem.SetHook(func(disk.Op, string) error { <-t.Context().Done(); return nil })
		},
	} {
		inMemory(t, func(t *testing.T, mem *disk.Mem) {
			prepare(t, mem)
			if err := open(t, config(mem)).OpenError(); !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
		})
	}
}
