package fusefs

import (
	"math"
	"slices"
	"testing"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
)

func TestInode32DropsTheGeneration(t *testing.T) {
	f := newFixture(t)
	attr := client.Attr{Inode: proto.InodeID(proto.MakeID(7, 3))}
	for narrow, want := range map[bool]uint64{false: 3<<32 | 7, true: 7} {
		var out fuse.EntryOut
		f.inode32 = narrow
		if f.fillEntryFor(&call{}, &out, &attr, 0, 0); out.Ino != want || out.NodeId != uint64(attr.Inode) {
			t.Errorf("inode32 %v: number %d, node %d", narrow, out.Ino, out.NodeId)
		}
	}
}

func TestShortOffsetsListEveryEntryOnce(t *testing.T) {
	const far = 1 << offsetShift
	cookies := []uint64{256, 257, 512, far, 7 * far, 7*far + 1, 8 * far, 20 * far, math.MaxInt64 - 1, math.MaxInt64}
	after := func(cookie uint64) []uint64 {
		return slices.DeleteFunc(slices.Clone(cookies), func(c uint64) bool { return c <= cookie })
	}
	for sent := 1; sent <= len(cookies); sent++ {
		for taken := 1; taken <= sent; taken++ { // the kernel may drop the end of a reply
			var o shortOffsets
			var listed []uint64
			for position, more := uint64(0), true; more && len(listed) <= len(cookies); {
				rest := after(o.resume(position))
				more = len(rest) > 0
				for i, cookie := range rest[:min(sent, len(rest))] {
					if offset := o.next(cookie); i < taken {
						if offset <= max(position, cookieDotDot) || offset > math.MaxInt32 {
							t.Fatalf("offset %d after %d", offset, position)
						}
						position, listed = offset, append(listed, cookie)
					}
				}
			}
			if !slices.Equal(listed, cookies) {
				t.Errorf("taking %d of %d entries lists %v", taken, sent, listed)
			}
		}
	}
	var first, second shortOffsets
	first.resume(0)
	if got := after(second.resume(first.next(20 * far))); !slices.Equal(got, cookies[8:]) {
		t.Errorf("another handle continues with %v", got)
	}
}
