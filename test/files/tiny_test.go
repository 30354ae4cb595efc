package files

import (
	"fmt"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
)

// Small files take one block on each chunkserver, and they can still grow.
func TestTinyFilesTakeOneBlock(t *testing.T) {
	const block, files = 4096, 20
	c := cluster.Start(t, cluster.Options{ChunkSize: 1 << 20})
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
	each := fmt.Sprintf("for i in $(seq %d); do %%s; done", files)
	if got := cost(files, fmt.Sprintf(each, "printf %100d $i >$i")); got != block {
		t.Errorf("a replica takes %d bytes, want %d", got, block)
	}
	c.Shell(m.Path, fmt.Sprintf(each, "printf %$((i * 400))d $i >>$i"))
	c.Shell(c.Mount().Path, fmt.Sprintf(each, "printf %100d%$((i * 400))d $i $i | cmp - $i"))
}
