package cost

import (
	"os"
	"testing"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// The costs follow a file's data, not its apparent size.
func TestCostOfAHugeSparseFile(t *testing.T) {
	for _, size := range []int{1 << 40, 1 << 50} {
		run(t, func(t *testing.T, c *cluster) {
			ctx, w := t.Context(), c.owner()
			parts := map[int][]byte{0: noise(1, 10), size / 2: noise(2, 10), size - 10: noise(3, 10)}
			f := open(t, w, "/d/image", os.O_WRONLY|os.O_CREATE)
			for off, data := range parts {
				write(t, f, data, off)
			}
			expect.NoError(t, f.Close())

			other := c.mount()
			f = open(t, other, "/d/image", os.O_RDONLY)
			c.costs("sync", counts{"GetChunkLocation": 1, "ReportSyncs": 1, syncs: len(parts) * replicas}, func() { expect.NoError(t, f.Sync(ctx)) })
			expect.NoError(t, f.Close())
			limit := counts{"Open": 1, "Create": 1, "Acquire": 1, "CopyRange": len(parts), "GetChunkLocation": len(parts), otherFrames: len(parts)}
			c.costs("copy", limit, func() {
				expect.NoError(t, w.Copy(ctx, "/d/image", w, "/d/copy", client.TransferOptions{}))
			})

			f = open(t, other, "/d/copy", os.O_RDONLY)
			if got := f.Attr().Size; got != uint64(size) {
				t.Errorf("the copy has %d bytes, want %d", got, size)
			}
			for off, data := range parts {
				wantBytes(t, f, data, off)
			}
			expect.NoError(t, f.Close())
		})
	}
}
