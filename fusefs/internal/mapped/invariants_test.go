package mapped

import (
	"testing"

	"github.com/distrifs/distrifs/internal/invariant/invarianttest"
)

func TestMain(m *testing.M) { invarianttest.Main(m) }

func TestBrokenInvariantsAreNoticed(t *testing.T) {
	for want, spoil := range map[string]func(*Table, *file){
		"are counted": func(_ *Table, f *file) { delete(f.generations[0].copies, 0) },
		"twice": func(b *Table, _ *file) {
			release := b.Hold(1, 0, zeroPage)
			release()
			release()
		},
		"second versions": func(_ *Table, f *file) { f.generations[0].saved = map[uint64]bool{0: true, 1: true} },
		"neither a copy": func(b *Table, f *file) {
			b.Fill(1, pageSize, zeroPage, 5, true)
			checkCopied(f, pageSize)
		},
	} {
		b := &Table{Limit: int(pageSize)}
		b.Open(1)
		b.Fill(1, 0, zeroPage, 5, false)
		invarianttest.Fires(t, want, func() {
			spoil(b, b.files[1])
			b.Writable(1)
		})
	}
}
