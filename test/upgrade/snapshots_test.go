//go:build release

package upgrade

import (
	"testing"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/cluster"
)

func TestReleasedClientBesideSnapshots(t *testing.T) {
	if releaseLevel(t) >= proto.FeatureLevel10 {
		t.Skip("the release has snapshots")
	}
	s := &site{Cluster: cluster.Start(t, cluster.Options{Open: true, Memory: true}), t: t}
	old := s.releasedMount()
	s.Shell(old.Path, "echo before >file")
	s.wantRefusal(old.Path, "snapshot", "create", ":/", "s")
	s.Shell(old.Path, "echo more >>file")
	old.Stop()
	s.untilSuccess("snapshot", "create", ":/", "s")

	old, current := s.releasedMount(), s.Mount()
	s.Shell(current.Path, "echo after >>file")
	s.Shell(old.Path, `
		test "$(xargs <file)" = "before more after"
		for change in 'echo x >file' 'echo x >>file' 'echo x 1<>file' 'touch new' 'rm file' 'mkdir dir'; do
			( (eval "$change") 2>&1 || true) | grep Read-only >/dev/null || { echo "not refused: $change"; exit 1; }
		done`)
	s.Shell(current.Path, `test "$(cat .snapshots/s/file file | xargs)" = "before more before more after"`)
}
