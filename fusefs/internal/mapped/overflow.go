package mapped

import (
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
)

// segmentBytes is the unit of overflow memory. It lies outside the heap, so that it neither paces the
// garbage collector nor outlasts its generation.
const segmentBytes = 8 << 20

// overflow is the memory of a generation's copies beyond maxCopyBytes.
type overflow struct {
	segments [][]byte
	unused   []byte // of the last one
	copies   int
}

// FillShared is Fill under a shared lease, with overflow memory for the copies that have no room.
func (t *Table) FillShared(node, off uint64, data []byte, lease client.LeaseGeneration) (ok bool) {
	ok = true
	t.with(node, func(f *file) {
		g := t.current(f, lease)
		for at, page := range byPage(off, data) {
			if ok = g.copies[at/pageSize] != nil || t.reserveOverflow(&g.overflow); !ok {
				return
			}
			t.supersede(f, g, at)
			if o := &g.overflow; g.copies[at/pageSize] == nil {
				g.copies[at/pageSize], o.unused, o.copies = o.unused[:pageSize], o.unused[pageSize:], o.copies+1
			}
			copy(g.copies[at/pageSize], page)
			t.setSum(f, g, at/pageSize, sumOf(page))
		}
	})
	return ok
}

// reserveOverflow makes room for one page.
func (t *Table) reserveOverflow(o *overflow) bool {
	if len(o.unused) > 0 {
		return true
	}
	if t.MayOverflow == nil || !t.MayOverflow(int64(t.segments+1)*segmentBytes) {
		return false
	}
	memory, err := unix.Mmap(-1, 0, segmentBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON)
	if err == nil {
		o.segments, o.unused, t.segments = append(o.segments, memory), memory, t.segments+1
	}
	return err == nil
}

func (t *Table) freeOverflow(o *overflow) {
	for _, memory := range o.segments {
		_ = unix.Munmap(memory) // fails only for memory that is not mapped
	}
	t.segments -= len(o.segments)
	*o = overflow{}
}
