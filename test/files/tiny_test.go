package files

import (
	"fmt"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
)

// Small files take one block on each chunkserver once the running cluster is at level 6, and they
// can still grow.
func TestTinyFilesTakeOneBlock(t *testing.T) {
	const block, files = 4096, 20
	c := cluster.Start(t, cluster.Options{ChunkSize: 1 << 20, MasterArgs: []string{"--initial-feature-level", "5"}})
	m := c.Mount()
	// cost returns the bytes that each replica of a script's new files takes.
	cost := func(files int, script string) int64 {
		chunks, before := len(c.ChunkFiles()), c.StoredBytes(c.Chunkservers...)
		c.Shell(m.Path, script)
		cluster.Until(t, cluster.StartLimit, "the replicas are stored", func() error {
			replicas := 0
			for _, found := range c.ChunkFiles() {
				replicas += len(found)
			}
			if want := 3 * (chunks + files); replicas != want {
				return fmt.Errorf("there are %d of %d", replicas, want)
			}
			return nil
		})
		return (c.StoredBytes(c.Chunkservers...) - before) / int64(3*files)
	}
	if got := cost(1, "printf %100d 0 >old"); got <= block {
		t.Fatalf("a replica takes %d bytes at level 5, as if it had format 2", got)
	}
	c.Tool("feature-level", "6").Must()
	cluster.Until(t, cluster.StartLimit, "the chunkservers use format 2", func() error {
		if got := cost(1, "printf %100d 0 >$(mktemp -p .)"); got != block {
			return fmt.Errorf("a replica takes %d bytes", got)
		}
		return nil
	})
	each := fmt.Sprintf("for i in $(seq %d); do %%s; done", files)
	if got := cost(files, fmt.Sprintf(each, "printf %100d $i >$i")); got != block {
		t.Errorf("a replica takes %d bytes, want %d", got, block)
	}
	c.Shell(m.Path, fmt.Sprintf(each, "printf %$((i * 400))d $i >>$i"))
	c.Shell(c.Mount().Path, "printf %100d 0 | cmp - old; "+fmt.Sprintf(each, "printf %100d%$((i * 400))d $i $i | cmp - $i"))
}
