package faults

import (
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
)

// A chunkserver comes back with its files as they were before others were written, overwritten and deleted: from a
// backup, or a disk that had been put aside. Nobody ever reads what is old, and in the end the chunkserver has
// all that is new: it alone is left to read from.
func TestChunkserverComesBackWithOldFiles(t *testing.T) {
	c := cluster.Start(t, cluster.Options{ChunkSize: 1 << 20})
	m := c.Mount()
	workOn(c, m, "before")
	back := c.Chunkservers[0]
	back.Stop()
	c.Shell(c.Dir, "cp -a "+back.Dir+" backup")
	back.Launch()
	c.WaitHealthy(limit)

	workOn(c, m, "after")
	c.Shell(m.Path, `rm before/1?
for i in $(seq 20 60); do
	dd if=/dev/urandom of=before/$i bs=50000 seek=1 count=1 conv=notrunc,fsync status=none
done
sha256sum before/[0-9]* >before/sums`)

	back.Stop()
	c.Shell(c.Dir, "rm -r "+back.Dir+" && mv backup "+back.Dir)
	back.Launch()
	cluster.Until(t, limit, "fsck finds nothing", func() error { // the master may not know yet that it was away
		_, err := c.Tool("fsck").Wait(limit)
		return err
	})
	isWhole(c, m, "before", "after")
	for _, other := range c.Chunkservers[1:] {
		other.Stop()
	}
	m.DropCaches()
	c.Shell(m.Path, "sha256sum --quiet -c before/sums after/sums")
}
