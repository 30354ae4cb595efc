package leader

import (
	"log/slog"
	"path/filepath"
	"testing"
	"testing/synctest"
)

func TestCacheFileLeadsToUnlistedMasters(t *testing.T) {
	file, log := filepath.Join(t.TempDir(), "masters.json"), slog.New(slog.DiscardHandler)
	simulate(t, func(t *testing.T, n *network) {
		a, b := n.start("a").leads(1, "a"), n.start("b")
		first := n.dial("", "a")
		stop := first.RememberIn(file, false, log)
		a.leads(1, "a", "b")
		b.leads(2, "a", "b")
		a.kill()
		stop()
		first.Close()

		for _, other := range []*Conn{n.dial("", "a"), n.dial(first.cluster, "edited")} {
			if other.RememberIn(file, false, log)(); len(other.Addresses()) != 1 {
				t.Errorf("with the cluster %q and the list %q, the cache has added %q", other.cluster, other.given, other.Addresses())
			}
		}
		second := n.dial(first.cluster, "a")
		defer second.RememberIn(file, false, log)()
		synctest.Wait()
		expectRoute(t, second, "b")

		mount := n.dial("", "a")
		defer mount.RememberIn(file, true, log)()
		synctest.Wait()
		expectRoute(t, mount, "b")
	})
}
