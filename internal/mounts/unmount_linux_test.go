package mounts

import (
	"strings"
	"testing"
)

func TestTheMissingHelperIsNamed(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	if err := Fusermount(nil, "-u"); err == nil || !strings.Contains(err.Error(), "install the fuse3 package") {
		t.Errorf("without fusermount3: %v", err)
	}
}
