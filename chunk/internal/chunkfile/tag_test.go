package chunkfile_test

import (
	"bytes"
	"os"
	"testing"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/internal/clonetag"
)

func TestTagGolden(t *testing.T) {
	golden, err := os.ReadFile("testdata/footer-tagged")
	Must(t, err)
	f, tag := goldenFooter, clonetag.Tag{Inode: 2<<32 | 9, Index: 3, Serial: 1<<58 | 4}
	f.Flags |= chunkfile.FlagTagged
	page := FooterPage(f)
	stored := page[chunkfile.FooterUsed:][:chunkfile.TagSize]
	if copy(stored, chunkfile.EncodeTag(tag)); !bytes.Equal(page, golden) || chunkfile.DecodeTag(stored) != tag {
		t.Errorf("encoded % x", page[:chunkfile.FooterUsed+chunkfile.TagSize])
	}
	for i := range len(stored) * 8 { // damage to the tag costs only the tag
		stored[i/8] ^= 1 << (i % 8)
		if got, err := chunkfile.DecodeFooter(page, 0); err != nil || got != f || !chunkfile.DecodeTag(stored).IsZero() {
			t.Fatalf("bit %d flipped: %+v, %v, %v", i, got, chunkfile.DecodeTag(stored), err)
		}
		stored[i/8] ^= 1 << (i % 8)
	}
}
