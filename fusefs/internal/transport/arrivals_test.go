package transport

import (
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/distrifs/distrifs/internal/testsize"
)

func TestARequestWaitsForThoseSentBefore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var a arrivals
		begin := time.Now()
		done := make(chan time.Duration)
		for _, number := range []uint64{2, 4, 8, 12} {
			a.add(number)
		}
		go func() { a.await(t.Context(), 10); done <- time.Since(begin) }()
		time.Sleep(time.Millisecond)
		synctest.Wait()
		a.add(6)
		if took := <-done; took < time.Millisecond || took > 2*time.Millisecond {
			t.Errorf("it waited %v for the one that came after a millisecond", took)
		}
		if a.missing(10) || !a.missing(14) {
			t.Errorf("late behind 10: %t, behind 14: %t", a.missing(10), a.missing(14))
		}
		begin = time.Now()
		a.await(t.Context(), 14)
		if took := time.Since(begin); took < maxArrivalWait {
			t.Errorf("it waited %v for one that never came", took)
		}
		begin = time.Now()
		a.await(t.Context(), 14)
		if took := time.Since(begin); took != 0 {
			t.Errorf("it waited %v more for one that is known not to come", took)
		}
	})
}

// Numbers share places with those a thousand requests before.
func TestManyArrivals(t *testing.T) {
	var a arrivals
	for number := uint64(step); number < 5*step*window; number += step {
		if number%100 != 0 {
			a.add(number)
		}
		if missing := a.missing(number); missing != (number > 100) {
			t.Fatalf("late behind %d: %t", number, missing)
		}
	}
	a.add(100) // by far too late: newer ones have its place
	if last := uint64(5 * step * window); !a.missing(last) {
		t.Error("an old number has passed for a new one")
	}
}

// numbers is a filesystem of nothing, which keeps the numbers of the kernel's requests for names.
type numbers struct {
	fuse.RawFileSystem
	mu  sync.Mutex
	all []uint64
}

func (n *numbers) Lookup(_ <-chan struct{}, in *fuse.InHeader, _ string, _ *fuse.EntryOut) fuse.Status {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.all = append(n.all, in.Unique)
	return fuse.Status(syscall.ENOENT)
}

// What arrivals builds on: it would wait in vain if the kernel numbered otherwise.
func TestTheKernelNumbersItsRequestsTwoApart(t *testing.T) {
	testsize.RequireMount(t)
	dir := t.TempDir()
	fs := &numbers{RawFileSystem: fuse.NewDefaultRawFileSystem()}
	server, err := fuse.NewServer(fs, dir, &fuse.MountOptions{DirectMount: true})
	if err != nil {
		t.Fatal(err)
	}
	go server.Serve()
	defer server.Unmount()
	var names []string
	for i := range 100 {
		names = append(names, filepath.Join(dir, "f", string(rune('a'+i))))
	}
	if out, err := exec.Command("stat", names...).CombinedOutput(); err == nil {
		t.Fatalf("%s", out)
	}
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if len(fs.all) < 100 {
		t.Fatalf("%d requests", len(fs.all))
	}
	for pair := range slices.Chunk(fs.all[len(fs.all)-100:], 2) {
		if pair[1] != pair[0]+step {
			t.Fatalf("numbers: %d", fs.all)
		}
	}
}
