package driver

import (
	"errors"
	"io/fs"
	"net/url"
	"os"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
)

func TestDiskCacheOutlastsItsPodsButNotItsVolume(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	h, _, plugin := s.newNode("a")
	cacheOf := func(id string) string { return h.path("state/cache/" + url.PathEscape(id)) }
	kept, deleted := s.create(request("kept", 8*mib)), s.create(request("deleted", 8*mib))
	warmUp := cluster.Binary(t, "distrifs") + " warmup ."
	for _, id := range []string{kept, deleted} {
		s.Shell(h.publish(id, "writer", false), "head -c 1M /dev/urandom >f")
		s.refuses(h.path("writer"), warmUp, "no disk cache")
		h.release(id, "writer")
		for _, fetched := range []string{"1.0 MiB", "0 B"} {
			check(t, h.publishAs(withFlags("noexec,cache-size=16MiB"), id, "reader", false))
			plugin.serves(1)
			s.expect(h.path("reader"), warmUp, "cached 1.0 MiB of 1.0 MiB in 1 file; fetched "+fetched)
			h.release(id, "reader")
		}
	}
	s.remove(deleted)
	s.Shell(cacheOf(deleted), "touch foreign; mkdir ../foreign")
	h.startPlugin().ready()
	cluster.Until(t, cluster.StartLimit, "the cache of the deleted volume is gone", func() error {
		if _, err := os.Stat(cacheOf(deleted) + "/distrifs-cache-1"); !errors.Is(err, fs.ErrNotExist) {
			return errors.New("it is still there")
		}
		return nil
	})
	s.Shell(cacheOf(kept), "test -d distrifs-cache-1 -a -d ../foreign -a -f "+cacheOf(deleted)+"/foreign")
}
