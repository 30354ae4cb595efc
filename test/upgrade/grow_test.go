package upgrade

import (
	"fmt"
	"testing"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/cluster"
)

// A released cluster grows to three and five masters and shrinks to one, while it is mounted with
// the address of the first master alone.
func TestRunbookAddAndRemoveMasters(t *testing.T) {
	selected := func(f fixture) bool { return f.level < 4 }
	withFixtures(t, selected, func(t *testing.T, f fixture, s *site) {
		want := s.read("manifest")
		s.Restart()
		m := s.Mount()
		load := s.Load(m)
		load.Progress()
		cluster.Until(t, cluster.StartLimit, "the released mount's session has expired", func() error {
			if status, err := s.Status(); len(status.GetSessions()) != 1 {
				return fmt.Errorf("the sessions are %v (%v)", status.GetSessions(), err)
			}
			return nil
		})

		for _, size := range []int{3, 5} {
			for len(s.Masters) < size {
				s.NewMaster().Launch()
			}
			s.WaitMasters()
			s.wantLevel(proto.OldestLevel)
			var killed []*cluster.Process
			for range size / 2 {
				leader := s.Leader()
				leader.Kill()
				killed = append(killed, leader)
				load.Progress()
			}
			s.wantManifest(m, want)
			for _, p := range killed {
				p.Launch()
			}
			s.WaitMasters()
		}
		for _, p := range s.Masters[:4] {
			s.Tool("masters", "remove", p.Address).Must()
			if code := p.Wait(cluster.StopLimit); code != 0 {
				t.Fatalf("the removed %s: exit code %d", p.Name, code)
			}
			load.Progress()
		}
		last := s.Masters[4]
		last.Stop()
		last.Launch()
		s.WaitMasters()
		load.Verify()
		load.Finish()
		s.wantManifest(s.Mount(), want)
		s.untilSuccess("fsck")
	})
}
