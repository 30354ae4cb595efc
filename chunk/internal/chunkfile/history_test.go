package chunkfile_test

import (
	"bytes"
	"os"
	"testing"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/internal/changes"
)

const lateStamp = 1<<61 + 12345

func withHistory(compact chunkfile.Compact) chunkfile.Footer {
	f := goldenFooter
	f.Compact, f.Length, f.Proof = compact, 33000, chunkfile.Proof{Synced: 4000, End: 32900, Sum: 0xfedcba98}
	f.Writes = 0x12345678
	f.History = changes.History{Extended: lateStamp, Overwritten: lateStamp - 7, Earlier: lateStamp - 1<<23, From: 0x8123}
	return f
}

func TestHistoryGolden(t *testing.T) {
	for name, want := range map[string]chunkfile.Footer{"footer-history": withHistory(0), "footer-history-compact": withHistory(9)} {
		page := FooterPage(want)
		if golden, err := os.ReadFile("testdata/" + name); err != nil || !bytes.Equal(page, golden) {
			t.Errorf("%s: encoded % x, %v", name, page[:chunkfile.FooterRewritten], err)
		}
		got, err := chunkfile.DecodeFooter(page, want.Compact)
		if got.Names(want.Chunk) {
			got.Chunk = want.Chunk
		}
		if err != nil || got != want {
			t.Errorf("%s: decoded %+v, %v", name, got, err)
		}
		for i := range chunkfile.FooterRewritten * 8 {
			page[i/8] ^= 1 << (i % 8)
			if _, err := chunkfile.DecodeFooter(page, want.Compact); err == nil {
				t.Fatalf("%s: bit %d flipped unnoticed", name, i)
			}
			page[i/8] ^= 1 << (i % 8)
		}
	}
}

func FuzzCompactHistoryIsRoundedUp(f *testing.F) {
	f.Add(uint64(lateStamp), uint64(5), uint64(0))
	f.Add(uint64(1), uint64(1<<24), uint64(1<<24-1))
	f.Fuzz(func(t *testing.T, a, b, c uint64) {
		footer := withHistory(9)
		h := changes.History{Extended: changes.Stamp(a & changes.MaxStamp), Overwritten: changes.Stamp(b & changes.MaxStamp), Earlier: changes.Stamp(c & changes.MaxStamp)}
		footer.History = h
		got, err := chunkfile.DecodeFooter(FooterPage(footer), 9)
		if g := got.History; err != nil || g.Last() != h.Last() || g.Merge(h) != g || (g.Overwritten == 0) != (h.Overwritten == 0) {
			t.Errorf("%+v became %+v, %v", h, g, err)
		}
	})
}

func FuzzCompactFooterWithHistory(f *testing.F) {
	f.Add(FooterPage(withHistory(9))[:chunkfile.FooterUsed])
	f.Fuzz(func(t *testing.T, used []byte) {
		page := make([]byte, chunkfile.FooterPageSize)
		copy(page[:chunkfile.FooterUsed], used)
		Resum(page)
		if got, err := chunkfile.DecodeFooter(page, 9); err == nil && got.Length > 9*chunkfile.BlockSize {
			t.Errorf("accepted %+v", got)
		}
	})
}
