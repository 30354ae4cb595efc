//go:build release

package upgrade

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/cluster"
)

// lowLevelSite returns a running cluster of the release, whose operator has not finished the upgrade
// from 0.2.0.
func lowLevelSite(t *testing.T) *site {
	s := releasedSite(t, loopbackLayout)
	s.Master.Args = append(s.Master.Args, "--initial-feature-level", "7")
	s.Restart()
	s.wantLevel(7)
	return s
}

func TestLowLevelIsRaisedByTheOperator(t *testing.T) {
	s := lowLevelSite(t)
	s.wantRefusal("distrifs feature-level 16", "ls", ":/")
	p := s.Chunkservers[0]
	p.Stop()
	p.UseBinaries(filepath.Dir(cluster.Binary(t, "distrifs")))
	p.Launch()
	cluster.Until(t, cluster.StartLimit, "the chunkserver is refused", func() error {
		if !strings.Contains(p.Output(), "upgrade the cluster first") {
			return fmt.Errorf("its log is %s", p.Output())
		}
		return nil
	})
	p.Stop()
	p.UseBinaries(*releaseDir)
	p.Launch()
	s.WaitAlive()

	s.raiseLevel(proto.OldestLevel) // with today's command
	s.Shell(s.Mount().Path, "echo new >file; sync file")
}

func TestLowLevelIsRaisedByANewMaster(t *testing.T) {
	r := &rollout{site: lowLevelSite(t), current: filepath.Dir(cluster.Binary(t, "distrifs"))}
	r.load = r.Load(r.releasedMount(), r.releasedMount())
	r.load.Verify()
	r.replace(r.Master, r.current)
	r.wantLevel(proto.OldestLevel)
	for _, p := range r.Chunkservers {
		r.replace(p, r.current)
	}
	r.load.Finish()
	r.untilSuccess("fsck")
}
