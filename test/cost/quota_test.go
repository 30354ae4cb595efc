package cost

import (
	"fmt"
	"os"
	"testing"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// Far from its limit, a quota costs a few loans, and no request for each file or write.
func TestAQuotaCostsFewRequests(t *testing.T) {
	const count = 500
	var spent [2]counts
	for i := range spent {
		run(t, func(t *testing.T, c *cluster) {
			m := c.mount()
			if i == 1 {
				_, err := m.SetQuota(t.Context(), "/", client.Quota{Bytes: new(uint64(1 << 40)), Inodes: new(uint64(1 << 20))})
				expect.NoError(t, err)
			}
			expect.NoError(t, m.MkdirAll(t.Context(), "/d", 0o755))
			c.take()
			for n := range count {
				f := open(t, m, fmt.Sprint("/d/", n), os.O_CREATE|os.O_WRONLY)
				write(t, f, noise(n, small), 0)
				expect.NoError(t, f.Close())
			}
			settle()
			spent[i] = c.take()
		})
	}
	plain, limited := spent[0], spent[1]
	if plain["Borrow"] != 0 || limited["Borrow"] > 8 || limited["Return"] != 0 ||
		limited["Create"] > plain["Create"]+4 || limited["Commit"] > plain["Commit"]+4 {
		t.Errorf("%d files cost %v, and under a quota %v", count, plain, limited)
	}
}
