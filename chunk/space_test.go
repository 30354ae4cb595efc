package chunk

import (
	"testing"

	"github.com/distrifs/distrifs/internal/disk"
)

func TestReclaimFinishesDeferredUnlinks(t *testing.T) {
	mem := disk.NewMem()
	s := openStore(t, testOptions(mem, "/data"))
	must(t, write(s, testChunk(1), 1, 0, []byte("x"), true))
	must(t, s.Delete(1, 1, 1))
	s.refresh()
	before := s.disks()[0].FreeBytes
	must(t, s.reclaim(t.Context()))
	if left, after := drafts(t, mem, "/data"), s.disks()[0].FreeBytes; len(left) > 0 || after <= before {
		t.Errorf("%v are left; free bytes went from %d to %d", left, before, after)
	}
	must(t, s.Close())
}
