//go:build release

package upgrade

import (
	"strings"
	"testing"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/cluster"
)

// The released mount cannot read compact replicas by itself and asks their chunkservers. The
// released chunkserver refuses a directory that may hold some.
func TestReleaseMeetsCompactReplicas(t *testing.T) {
	if releaseLevel(t) >= proto.FeatureLevel6 {
		t.Skip("the release knows compact replicas")
	}
	s := blankSite(t, loopbackLayout)
	s.Restart()
	m := s.releasedMount()
	s.Shell(m.Path, `printf %100d 1 >small; sync small
		for i in $(seq 50); do dd if=small iflag=direct bs=4096 status=none | cmp - <(printf %100d 1); done
		printf %5000d 2 >>small; dd if=small iflag=direct bs=8192 status=none | cmp - <(printf %100d%5000d 1 2)`)
	for _, p := range append(s.servers(), m.Process) {
		if out := p.Output(); strings.Contains(out, "corrupt") {
			t.Errorf("%s reports corruption: %s", p.Name, out)
		}
	}
	s.untilSuccess("fsck")

	p := s.Chunkservers[0]
	p.Stop()
	p.UseBinaries(*releaseDir)
	p.Launch()
	if code := p.Wait(cluster.StopLimit); code != 1 || !strings.Contains(p.Output(), "format 4") {
		t.Errorf("the released chunkserver on a newer directory: exit code %d: %s", code, p.Output())
	}
}
