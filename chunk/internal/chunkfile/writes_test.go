package chunkfile_test

import (
	"bytes"
	"os"
	"testing"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
)

func TestWriteCountGolden(t *testing.T) {
	golden, err := os.ReadFile("testdata/footer-counted")
	Must(t, err)
	f := goldenFooter
	f.Writes = 0x04030201
	if got, err := chunkfile.DecodeFooter(golden, 0); err != nil || got != f || !bytes.Equal(FooterPage(f), golden) {
		t.Errorf("decoded %+v, %v", got, err)
	}
}
