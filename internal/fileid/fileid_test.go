package fileid

import (
	"testing"
	"time"

	"github.com/distrifs/distrifs/proto"
)

func TestSameSeesThroughInode32(t *testing.T) {
	now := time.Now()
	remote := Remote(proto.ClusterID{1}, proto.InodeID(proto.MakeID(7, 3)), now)
	for number, want := range map[uint64]bool{3<<32 | 7: true, 7: true, 8: false, 2<<32 | 7: false} {
		local := ID{inode: number, ctime: now, path: t.TempDir()}
		if Same(local, remote) != want || Same(remote, local) != want {
			t.Errorf("local inode %#x: want %v", number, want)
		}
	}
	if Same(remote, Remote(proto.ClusterID{1}, 7, now)) {
		t.Error("two generations of a slot are the same file")
	}
}
