package cost

import (
	"math/rand/v2"
	"os"
	"testing"
	"time"

	"github.com/distrifs/distrifs/test/internal/expect"
)

// Each pass takes longer than new data waits to be sent.
func TestCostOfRewritingAFile(t *testing.T) {
	const record, passes = 8 << 10, 16
	inOrder := func(n int) (order []int) {
		for k := range n {
			order = append(order, k)
		}
		return order
	}
	for name, order := range map[string]func(int) []int{"in order": inOrder, "at random": rand.New(rand.NewPCG(1, 2)).Perm} {
		run(t, func(t *testing.T, c *cluster) {
			a, content := c.mount(), noise(0, chunkSize)
			f := open(t, a, "/f", os.O_RDWR|os.O_CREATE)
			write(t, f, content, 0)
			limit := counts{writes: replicas, bytesWritten: replicas * chunkSize, "Commit": 1, messages: 1, operations: 1}
			c.costs("rewriting "+name, limit, func() {
				for pass := range passes {
					content = noise(1+pass, chunkSize)
					for _, k := range order(chunkSize / record) {
						write(t, f, content[k*record:][:record], k*record)
					}
					wantBytes(t, f, content, 0)
					time.Sleep(50 * time.Millisecond)
				}
				expect.NoError(t, f.Flush(t.Context()))
			})
			wantBytes(t, open(t, c.mount(), "/f", os.O_RDONLY), content, 0)
		})
	}
}

func TestCostOfAppendingUnderAHeader(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		f := open(t, c.mount(), "/f", os.O_RDWR|os.O_CREATE)
		write(t, f, noise(0, 2*small), 0)
		limit := counts{"Commit": 1, messages: 1, operations: 1}.plusSmallWrites(rounds + 1)
		c.costs("appends that each update the header", limit, func() {
			for round := range rounds {
				write(t, f, noise(round, small), (2+round)*small)
				write(t, f, noise(round, small), 0)
				time.Sleep(50 * time.Millisecond)
			}
			expect.NoError(t, f.Flush(t.Context()))
		})
	})
}
