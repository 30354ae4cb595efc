package freshness

import (
	"bytes"
	"os"
	"testing"
)

func TestGoldenEpochHistory(t *testing.T) {
	got := epochHistory{{1<<20 | 7, 3, false}, {2<<20 | 9, 40, true}}.encode()
	if want, err := os.ReadFile("testdata/epochs"); !bytes.Equal(got, want) {
		t.Errorf("encoded %x, want %x (%v)", got, want, err)
	}
}
