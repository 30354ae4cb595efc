package datadir_test

import (
	"testing"

	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/internal/boottime"
)

func TestThisBootHasAName(t *testing.T) {
	if name, err := boottime.BootID(); len(name) < 32 || len(name) > datadir.BootLimit || err != nil {
		t.Errorf("this boot is named %q", name)
	}
}
