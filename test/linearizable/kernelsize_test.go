package linearizable

import (
	"maps"
	"slices"
	"sync"
	"testing"
)

// kernelSize bounds the size that one kernel has for the file (i_size), which SEEK_END returns.
//
// The kernel ignores a reply that something else has overtaken (fuse_change_attributes). So it may
// keep any size that the file has had since it was last seen to have the right one, and its own
// appends add to that size. A READ beyond the end lowers it only to that page (fuse_short_read).
type kernelSize struct {
	mu       sync.Mutex
	possible map[int]bool
	missed   bool // another kernel has truncated the file, and this one may not know
	active   int  // threads of this kernel that are in a call
	calls    int  // begun so far
}

// during runs calls that may give the kernel a size.
func (k *kernelSize) during(calls func() error) error {
	k.enter()
	defer k.leave()
	return calls()
}

func (k *kernelSize) enter() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.active, k.calls = k.active+1, k.calls+1
}

func (k *kernelSize) leave() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.active--
}

// changing precedes a change to a size. appended is what this kernel appends, and truncatedElsewhere
// says that another kernel truncates.
func (k *kernelSize) changing(size, appended int, truncatedElsewhere bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, old := range slices.Collect(maps.Keys(k.possible)) {
		k.possible[old+appended] = true
		for page := pageSize; truncatedElsewhere && page < old; page += pageSize {
			k.possible[page] = true
		}
	}
	k.missed = k.missed || truncatedElsewhere
	k.possible[size], k.calls = true, k.calls+1
}

// watch precedes a SEEK_END. If that gives the right size, and nothing else has happened meanwhile,
// confirm rules out all other sizes.
func (k *kernelSize) watch() (confirm func(size int)) {
	k.mu.Lock()
	defer k.mu.Unlock()
	alone, calls := k.active == 1, k.calls
	return func(size int) {
		k.mu.Lock()
		defer k.mu.Unlock()
		if alone && k.calls == calls {
			k.possible, k.missed = map[int]bool{size: true}, false
		}
	}
}

// mayHaveKept reports whether the kernel can have a size that is too large.
func (k *kernelSize) mayHaveKept(size int) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.missed && k.possible[size]
}

func TestKernelSizeBound(t *testing.T) {
	k := &kernelSize{possible: map[int]bool{100: true}, active: 1}
	want := func(when string, sizes ...int) {
		t.Helper()
		for size := range 200 {
			if got := k.mayHaveKept(size); got != slices.Contains(sizes, size) {
				t.Errorf("%s, size %d is excused: %v", when, size, got)
			}
		}
	}
	k.changing(110, 0, false)
	want("before any truncation")
	k.changing(50, 0, true)
	want("after a truncation", 100, 110, 50)
	confirm := k.watch()
	k.changing(57, 7, false)
	confirm(50)
	want("after an append during SEEK_END", 100, 107, 110, 117, 50, 57)
	k.watch()(57)
	want("once the kernel has the right size")
}
