package chunk

import (
	"bytes"
	"os"
	"testing"

	"github.com/distrifs/distrifs/proto"
)

func TestGoldenLogPosition(t *testing.T) {
	got := logPosition{5<<20 | 7, 99}.encode(proto.ClusterID{1, 2, 3})
	if want, err := os.ReadFile("testdata/position"); !bytes.Equal(got, want) {
		t.Errorf("encoded %x, want %x (%v)", got, want, err)
	}
}

func TestGoldenRestoreMark(t *testing.T) {
	got := restoreMark{5<<20 | 7, 1 << 24}.encode(proto.ClusterID{1, 2, 3})
	if want, err := os.ReadFile("testdata/restored"); !bytes.Equal(got, want) {
		t.Errorf("encoded %x, want %x (%v)", got, want, err)
	}
}
