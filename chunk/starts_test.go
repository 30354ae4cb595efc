package chunk

import (
	"bytes"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/internal/disk"
)

func TestGoldenStarts(t *testing.T) {
	got := encodeStarts([]uint64{5<<20 | 7, 6<<20 | 9})
	if want, err := os.ReadFile("testdata/starts"); !bytes.Equal(got, want) {
		t.Errorf("encoded %x, want %x (%v)", got, want, err)
	}
}

func TestStartsAreListedUntilRegistration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := disk.NewMem()
		var s *Store
		var all []uint64
		for range maxStarts + 2 {
			mem = mem.CrashClone(1)
			s = openStoreAt(t, mem)
			all = append(all, s.incarnation)
		}
		m := newFakeMaster()
		runAgent(t, s, m)
		time.Sleep(time.Second)
		m.update(func() {
			if got, want := m.registered[0].Starts, slices.Delete(all, 1, 3); !slices.Equal(got, want) {
				t.Errorf("registered with %v, want %v", got, want)
			}
		})
		if left, err := s.folders[0].readStarts(); err != nil || left[0] != 0 {
			t.Errorf("after the registration: %v, %v", left, err)
		}
	})
}
