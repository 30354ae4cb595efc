package cost

import (
	"fmt"
	"os"
	"testing"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// readAll reads a file in records, out of order.
func readAll(t *testing.T, f *client.File, content []byte, record int) {
	t.Helper()
	for at := (len(content) - 1) / record * record; at >= 0; at -= record {
		wantBytes(t, f, content[at:min(at+record, len(content))], at)
	}
}

func TestCostOfReadingBesideAnIdleWriter(t *testing.T) {
	for _, test := range []struct{ size, record int }{{chunkSize, small}, {chunkSize + 77, 1000}, {100, 30}} {
		run(t, func(t *testing.T, c *cluster) {
			b, _ := c.mountKernel()
			a, content := c.mount(), noise(0, test.size)
			writeFile(t, a, "/f", content)
			w, r := open(t, a, "/f", os.O_RDWR), open(t, b, "/f", os.O_RDONLY)
			readAll(t, r, content, test.record)
			c.costs(fmt.Sprint("reading again ", test), counts{}, func() { readAll(t, r, content, test.record) })
			expect.NoError(t, r.Close())
			c.costs(fmt.Sprint("opening and reading again ", test), counts{"Open": 1}, func() {
				r = open(t, b, "/f", os.O_RDONLY)
				readAll(t, r, content, test.record)
				expect.NoError(t, r.Close())
			})

			copy(content[50:], "changed") // G3
			write(t, w, content[50:57], 50)
			readAll(t, open(t, b, "/f", os.O_RDONLY), content, test.record)
		})
	}
}

// Even the first append costs a reader only the end of the file, whether or not it keeps the file open.
func TestCostOfReadingBesideAnAppender(t *testing.T) {
	for _, reopen := range []int{0, 1} {
		run(t, func(t *testing.T, c *cluster) {
			const cell = 64 << 10
			b, _ := c.mountKernel()
			a, content := c.mount(), noise(0, chunkSize+100)
			writeFile(t, a, "/f", content)
			w, r := open(t, a, "/f", os.O_WRONLY), open(t, b, "/f", os.O_RDONLY)
			readAll(t, r, content, cell)
			limit := counts{
				"Acquire": 2, "Commit": 1, "GetAttr": 1, "Open": reopen, recalls: 2, reads: 1, bytesRead: cell,
			}.plusSmallWrites(1)
			for round := range rounds {
				c.costs("an append and a scan", limit, func() {
					if reopen > 0 {
						expect.NoError(t, r.Close())
					}
					write(t, w, noise(1+round, small), len(content))
					if content = append(content, noise(1+round, small)...); reopen > 0 {
						var err error
						r, err = b.OpenInode(t.Context(), root, w.Inode(), uint32(os.O_RDONLY))
						expect.NoError(t, err)
					}
					wantBytes(t, r, content[:cell], 0)
					readAll(t, r, content, cell)
				})
			}
		})
	}
}
