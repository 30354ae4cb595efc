package upgrade

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
)

// A released cluster grows to three and five masters and shrinks to one, while it is mounted with
// the address of the first master alone.
func TestRunbookAddAndRemoveMasters(t *testing.T) {
	for _, archive := range []string{"609711c-clean.tar.gz", "609711c-killed.tar.gz"} {
		t.Run(archive, func(t *testing.T) {
			t.Parallel()
			c := blankCluster(t)
			c.Command(".", "tar", "-xzf", filepath.Join("testdata", archive), "-C", c.Dir).Must()
			want, err := os.ReadFile(filepath.Join(c.Dir, "manifest"))
			check(t, err)
			c.Restart()
			m := c.Mount()
			load := c.Load(m)
			load.Progress()
			cluster.Until(t, cluster.StartLimit, "the released mount's session has expired", func() error {
				if status, err := c.Status(); len(status.GetSessions()) != 1 {
					return fmt.Errorf("the sessions are %v (%v)", status.GetSessions(), err)
				}
				return nil
			})
			wantLevel(t, c, 1)

			for _, size := range []int{3, 5} {
				for len(c.Masters) < size {
					c.NewMaster().Launch()
				}
				c.WaitMasters()
				wantLevel(t, c, 4)
				var killed []*cluster.Process
				for range size / 2 {
					leader := c.Leader()
					leader.Kill()
					killed = append(killed, leader)
					load.Progress()
				}
				wantManifest(t, c, m, string(want))
				for _, p := range killed {
					p.Launch()
				}
				c.WaitMasters()
			}
			for _, p := range c.Masters[:4] {
				c.Tool("masters", "remove", p.Address).Must()
				if code := p.Wait(cluster.StopLimit); code != 0 {
					t.Fatalf("the removed %s: exit code %d", p.Name, code)
				}
				load.Progress()
			}
			last := c.Masters[4]
			last.Stop()
			last.Launch()
			c.WaitMasters()
			load.Verify()
			load.Finish()
			wantManifest(t, c, c.Mount(), string(want))
			untilSuccess(t, c, "fsck")
		})
	}
}
