package readahead

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"os"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/proto"

	"github.com/distrifs/distrifs/pipeline"
)

func TestMain(m *testing.M) {
	pipeline.PoisonBuffers(true) // a use after release then returns wrong bytes
	os.Exit(m.Run())
}

func noise(seed byte, n int) []byte {
	p := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(p)
	return p
}

// fixture is a Stream over a file in memory that counts its loads.
type fixture struct {
	Stream
	file  []byte
	delay time.Duration

	mu     sync.Mutex
	loads  int   // of whole pieces
	direct int   // other loads
	bytes  int   // of all loads
	most   int64 // pieces held at a time
	fail   error
}

func newFixture(size int, window int64) *fixture {
	a := &fixture{file: noise(1, size)}
	a.Stream = NewTable(1000*pieceSize, func(fetch func()) {
		a.most = max(a.most, a.table.Used()/pieceSize) // under Stream.mu
		go fetch()
	}).NewStream(a, window)
	return a
}

func (a *fixture) Load(ctx context.Context, p []byte, off int64) error {
	a.mu.Lock()
	if off%pieceSize == 0 && (len(p) == pieceSize || off+int64(len(p)) == int64(len(a.file))) {
		a.loads++
	} else {
		a.direct++
	}
	a.bytes += len(p)
	fail := a.fail
	a.mu.Unlock()
	select {
	case <-time.After(a.delay):
	case <-ctx.Done():
		return ctx.Err()
	}
	copy(p, a.file[off:])
	return fail
}

func (a *fixture) readAt(t *testing.T, off, n int64, content uint64) {
	t.Helper()
	p := make([]byte, min(n, int64(len(a.file))-off))
	if err := a.Read(t.Context(), p, off, int64(len(a.file)), content); err != nil {
		t.Fatal(err)
	}
	if !bytes.HasPrefix(a.file[off:], p) {
		t.Fatalf("wrong bytes at %d", off)
	}
}

func (a *fixture) counts() (loads, direct int, held int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.loads, a.direct, a.table.Used() / pieceSize
}

func TestSequentialReadsAreFetchedAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newFixture(40<<20+5000, 8<<20)
		a.delay = time.Millisecond
		start := time.Now()
		for off := int64(0); off < int64(len(a.file)); off += 128 << 10 {
			a.readAt(t, off, 128<<10, 1)
		}
		synctest.Wait()
		loads, direct, _ := a.counts()
		if loads != 40 || direct > 8 { // all but the first piece, each once
			t.Errorf("%d pieces, %d direct reads", loads, direct)
		}
		if a.most > 9 || a.most < 8 {
			t.Errorf("at most %d MiB were held, the window is 8", a.most)
		}
		if took := time.Since(start); took > 20*time.Millisecond {
			t.Errorf("40 MiB of 1 ms each took %v", took)
		}
		a.Close()
		if _, _, held := a.counts(); held != 0 {
			t.Errorf("%d pieces leaked", held)
		}
	})
}

// In a small file, random reads often fall close together.
func TestRandomReadsFetchLittleAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size, block, reads = 16 << 20, 4096, 2000
		a, rnd := newFixture(size, 8<<20), rand.New(rand.NewPCG(1, 2))
		for range reads {
			a.readAt(t, rnd.Int64N(size/block)*block, block, 1)
		}
		a.Close()
		synctest.Wait()
		if each := a.bytes / reads; each > 4*block {
			t.Errorf("a read of %d bytes loads %d", block, each)
		}
	})
}

func TestReadsOutOfOrderAreAStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // as the kernel's read-ahead sends them
		a := newFixture(20<<20, 4<<20)
		a.delay = time.Millisecond
		var wg sync.WaitGroup
		rnd := rand.New(rand.NewPCG(1, 2))
		const batch = 512 << 10
		for off := int64(0); off < int64(len(a.file)); off += batch {
			for _, k := range rnd.Perm(4) {
				wg.Go(func() { a.readAt(t, off+int64(k)*batch/4, batch/4, 1) })
			}
			wg.Wait()
		}
		if loads, direct, _ := a.counts(); loads < 18 || direct > 12 {
			t.Errorf("%d pieces, %d direct reads", loads, direct)
		}
		a.Close()
		synctest.Wait()
		if _, _, held := a.counts(); held != 0 {
			t.Errorf("%d pieces leaked", held)
		}
	})
}

func TestRandomReadsGoStraightThrough(t *testing.T) {
	a := newFixture(64<<20, 8<<20)
	rnd := rand.New(rand.NewPCG(3, 4))
	for k := range 200 {
		a.readAt(t, int64(k%2)<<25+rnd.Int64N(25<<20), 4096, 1)
	}
	if loads, direct, _ := a.counts(); loads > 20 || direct < 180 {
		t.Errorf("%d pieces, %d direct reads", loads, direct)
	}
}

func TestSeekAndChangeDropPieces(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newFixture(64<<20, 8<<20)
		stream := func(from int64, content uint64) {
			for k := range int64(12) {
				a.readAt(t, from+k<<18, 1<<18, content)
			}
			synctest.Wait()
		}
		stream(0, 1)
		if _, _, held := a.counts(); held == 0 {
			t.Fatal("nothing was read ahead")
		}
		a.readAt(t, 40<<20, 100, 1) // a seek
		synctest.Wait()
		if _, _, held := a.counts(); held != 0 {
			t.Errorf("%d pieces outlived a seek", held)
		}
		stream(40<<20, 1)
		copy(a.file[40<<20:], noise(2, 20<<20)) // somebody writes
		a.readAt(t, 43<<20, 1<<18, 2)           // checks the bytes
		stream(43<<20+1<<18, 2)
		a.Close()
		synctest.Wait()
		if _, _, held := a.counts(); held != 0 {
			t.Errorf("%d pieces leaked", held)
		}
	})
}

// A change drops at most a window, and the rest of the piece that the window has reached.
func TestFrequentChangesWasteLittle(t *testing.T) {
	for _, between := range []int64{1, 32, 100, 1000} { // reads from one change to the next
		synctest.Test(t, func(t *testing.T) {
			a := newFixture(64<<20, 16<<20)
			const reads, size = 4000, 4096
			for k := range int64(reads) {
				a.readAt(t, k*size, size, uint64(k/between))
			}
			synctest.Wait()
			a.Close()
			loads, direct, _ := a.counts()
			if a.bytes > 4*reads*size || between > 1 && loads+direct > reads/8 {
				t.Errorf("a change every %d reads: %d loads of %d bytes, for %d bytes", between, loads+direct, a.bytes, reads*size)
			}
		})
	}
}

func TestReadAheadWithoutMemory(t *testing.T) {
	a := newFixture(16<<20, 8<<20)
	a.table.limit = 2 * pieceSize
	for off := int64(0); off < 16<<20; off += 1 << 18 {
		a.readAt(t, off, 1<<18, 1)
	}
	if a.most > 2 {
		t.Errorf("%d pieces were held with memory for 2", a.most)
	}
}

func TestFailedReadAheadIsNoFailedRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newFixture(16<<20, 8<<20)
		a.readAt(t, 0, 1<<18, 1)
		a.mu.Lock()
		a.fail = errors.New("a replica died")
		a.mu.Unlock()
		p := make([]byte, 1<<18)
		if err := a.Read(t.Context(), p, 1<<18, 16<<20, 1); err == nil { // the direct read of it fails
			t.Error("no error")
		}
		synctest.Wait()
		a.mu.Lock()
		a.fail = nil
		a.mu.Unlock()
		for off := int64(1 << 19); off < 4<<20; off += 1 << 18 {
			a.readAt(t, off, 1<<18, 1)
		}
		a.Close()
		synctest.Wait()
		if _, _, held := a.counts(); held != 0 {
			t.Errorf("%d pieces leaked", held)
		}
	})
}

func TestIdleFilesMakeRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		idle, busy := newFixture(40<<20, 8<<20), newFixture(40<<20, 8<<20)
		table := idle.table
		table.limit, table.spawn, busy.table = 2*pieceSize, func(fetch func()) { go fetch() }, table
		small := table.Add(Candidate{Inode: 5, Size: pieceSize})
		small.Data()
		small.Fetched(true)
		table.Take(5, func(proto.InodeID) (uint64, bool) { return 0, true })
		idle.readAt(t, 0, 4096, 1)
		idle.readAt(t, 4096, 4096, 1)
		if table.Used() != table.limit {
			t.Fatalf("%d bytes are in use", table.Used())
		}
		for off := int64(0); off < 20<<20; off += 128 << 10 {
			busy.readAt(t, off, 128<<10, 1)
			time.Sleep(idleTime / 50)
		}
		if loads, _, _ := busy.counts(); loads < 12 {
			t.Errorf("%d pieces were read ahead", loads)
		}
		if ok, _ := small.Read(t.Context(), make([]byte, 1), 0); ok {
			t.Error("the small file still has its data")
		}
		idle.readAt(t, 8192, 4096, 1)
		idle.Close()
		busy.Close()
		small.Release()
		if synctest.Wait(); table.Used() != 0 || len(table.holders) != 0 {
			t.Errorf("%d bytes and %d holders are left", table.Used(), len(table.holders))
		}
	})
}
