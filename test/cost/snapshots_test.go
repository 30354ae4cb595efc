package cost

import (
	"fmt"
	"os"
	"testing"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// A user's permissions are checked against the live tree too, which costs no request for each file.
func TestCostOfReadingASnapshot(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		const count = 200
		ctx, maker := t.Context(), c.mount()
		expect.NoError(t, maker.MkdirAll(ctx, "/d", 0o755))
		for n := range count {
			expect.NoError(t, open(t, maker, fmt.Sprint("/d/", n), os.O_CREATE|os.O_WRONLY).Close())
		}
		_, err := maker.CreateSnapshot(ctx, "/", "s", nil)
		expect.NoError(t, err)
		for uid, limits := range map[uint32]counts{0: {"Lookup": 4, "ReadDir": 3}, 1001: {"Lookup": 8, "ReadDir": 6, "GetAttr": 1, "Open": 4}} {
			m, cred := c.mount(), client.Cred{UID: uid, GID: uid}
			dir, err := m.Stat(ctx, "/.snapshots/s/d")
			expect.NoError(t, err)
			readAll := func() {
				for n := range count {
					attr, err := m.Find(ctx, cred, dir.Inode, fmt.Sprint(n))
					expect.NoError(t, err)
					f, err := m.OpenInode(ctx, cred, attr.Inode, uint32(os.O_RDONLY))
					expect.NoError(t, err)
					expect.NoError(t, f.Close())
				}
			}
			c.costs(fmt.Sprint("the first pass of user ", uid), limits, readAll)
			c.costs(fmt.Sprint("the second pass of user ", uid), counts{}, readAll)
		}
	})
}
