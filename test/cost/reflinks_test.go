package cost

import (
	"os"
	"testing"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/test/internal/expect"
)

func withDiskCache(o *client.Options) { o.CacheDir, o.CacheFS = "/cache", disk.NewMem() }

// wantFile reads a whole file, and lets the disk cache store it and the master learn of the close.
func wantFile(t *testing.T, c *client.Client, name string, want []byte) {
	t.Helper()
	f := open(t, c, name, os.O_RDONLY)
	wantBytes(t, f, want, 0)
	expect.NoError(t, f.Close())
	time.Sleep(2 * time.Second)
}

// reflink copies /d/source to /copy, and fails if that writes data or recalls a lease.
func (c *cluster) reflink(copier *client.Client) {
	t := c.t
	from, to := open(t, copier, "/d/source", os.O_RDONLY), open(t, copier, "/copy", os.O_WRONLY|os.O_CREATE)
	c.costs("reflink", counts{"CopyRange": 1, recalls: 0}, func() {
		_, err := from.CopyRange(t.Context(), to, 0, 0, chunkSize)
		expect.NoError(t, err)
	})
	expect.NoError(t, from.Close())
	expect.NoError(t, to.Close())
}

func TestAReflinkKeepsTheCachesOfItsSource(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		content := noise(1, small)
		writeFile(t, c.owner(), "/d/source", content)
		time.Sleep(10 * time.Second)
		readers := []*client.Client{c.mount(withDiskCache), c.mount(withDiskCache)}
		for _, r := range readers {
			wantFile(t, r, "/d/source", content)
		}
		c.reflink(readers[0])
		for _, r := range readers {
			c.costs("read the source", counts{}, func() {
				f := open(t, r, "/d/source", os.O_RDONLY)
				if wantBytes(t, f, content, 0); !f.KeepCache() {
					t.Error("the kernel would drop its pages")
				}
				expect.NoError(t, f.Close())
			})
		}
	})
}

// The writer has located the chunk before it was shared.
func TestAWriteToTheSourceSparesTheCopy(t *testing.T) {
	const kept = 100
	content := noise(1, chunkSize/2)
	overwrite := func(c *cluster, w *client.Client) { writeFile(c.t, w, "/d/source", make([]byte, len(content))) }
	truncate := func(c *cluster, w *client.Client) {
		attr, err := w.Stat(c.t.Context(), "/d/source")
		expect.NoError(c.t, err)
		for _, size := range []uint64{kept, uint64(len(content))} {
			_, err = w.SetAttr(c.t.Context(), root, attr.Inode, client.SetAttr{Size: &size})
			expect.NoError(c.t, err)
		}
	}
	for name, test := range map[string]struct {
		noLeases, failover, listed bool
		change                     func(*cluster, *client.Client)
	}{
		"write":                     {change: overwrite},
		"write without leases":      {change: overwrite, noLeases: true},
		"write after a failover":    {change: overwrite, noLeases: true, failover: true},
		"truncate":                  {change: truncate},
		"truncate without leases":   {change: truncate, noLeases: true},
		"write under a free lease":  {change: overwrite, listed: true},
		"truncate under that lease": {change: truncate, listed: true},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, c *cluster) {
				a, w := c.owner(), c.mount(func(o *client.Options) { o.NoLeases = test.noLeases })
				writeFile(t, a, "/d/source", content)
				writeSmallFiles(t, a, "/d", 8)
				time.Sleep(10 * time.Second)
				wantFile(t, w, "/d/source", content)
				c.reflink(a)
				if time.Sleep(2 * time.Second); test.failover {
					c.restartMaster()
				}
				if test.listed { // removals bring exclusive leases on the other entries
					for _, name := range "01234567" {
						expect.NoError(t, w.Remove(t.Context(), "/d/"+string(name)))
					}
				}
				test.change(c, w)
				wantFile(t, a, "/copy", content)
				f := open(t, a, "/d/source", os.O_RDONLY)
				wantBytes(t, f, make([]byte, len(content)-kept), kept)
			})
		})
	}
}
