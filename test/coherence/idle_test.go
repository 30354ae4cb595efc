package coherence

import (
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
)

// Whoever needs a lease of a dead mount waits for it to expire, so an unused mount must hold none
// below the root.
func TestUnusedMountLeasesNoTopLevelDirectory(t *testing.T) {
	c := cluster.Start(t, cluster.Options{Background: -1, Memory: true})
	c.Tool("mkdir", ":/top").Must()
	c.Shell(c.Mount().Path, "stat -f .")
	c.Tool("mkdir", ":/top/new").Must()
	if status, err := c.Status(); err != nil || status.Recalls != 0 {
		t.Errorf("%d recalls: %v", status.GetRecalls(), err)
	}
}
