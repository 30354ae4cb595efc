package disk

import (
	"testing"
	"testing/synctest"
	"time"
)

// aheadFile counts what is read ahead.
type aheadFile struct {
	File
	asked []int64
}

func (f *aheadFile) ReadAhead(n int64) { f.asked = append(f.asked, n) }

func TestWaits(t *testing.T) {
	const size, wait = 64 << 20, 100 * time.Microsecond
	const seek = 7 * time.Millisecond
	for name, test := range map[string]struct {
		reads, n int
		took     time.Duration
		size     int64
		times    int
	}{
		"few":           {1023, 4096, wait, size, 0},
		"many":          {1024, 4096, wait, size, 1},
		"twice as many": {2048, 4096, wait, size, 2},
		"few seeks":     {8191, 4096, seek, size, 0},
		"many seeks":    {8192, 4096, seek, size, 1},
		"a burst":       {31, 4096, wait, 1 << 20, 0},
		"in memory":     {100_000, 4096, inMemory, size, 0},
		"in order":      {2000, 1 << 20, wait, size, 0},
		"a small file":  {5, 4096, wait, 4096, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var w Waits
				f := &aheadFile{}
				for range test.reads {
					w.Took(test.took, test.n, f, test.size)
					synctest.Wait()
				}
				if len(f.asked) != test.times || len(f.asked) > 0 && f.asked[0] != test.size {
					t.Errorf("read ahead: %d", f.asked)
				}
			})
		})
	}
}
