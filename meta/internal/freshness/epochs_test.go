package freshness

import (
	"bytes"
	"os"
	"slices"
	"testing"

	"github.com/distrifs/distrifs/internal/disk"
)

func TestGoldenEpochHistory(t *testing.T) {
	data, _ := os.ReadFile("testdata/epochs")
	records, err := disk.DecodeWords(epochsMagic, epochsWidth, data)
	if err != nil {
		t.Fatal(err)
	}
	records[1][2] = 0 // the word that is now ignored
	got := epochHistory{{1<<20 | 7, 3}, {2<<20 | 9, 40}}.encode()
	if want := disk.EncodeWords(epochsMagic, slices.Concat(records...)...); !bytes.Equal(got, want) {
		t.Errorf("encoded %x, want %x", got, want)
	}
}
