package fusefs

import (
	"testing"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

func TestARefusedWriteMakesARollbackDue(t *testing.T) {
	f := newFixture(t)
	node, fh := f.create("a", unix.O_RDWR)
	in := &fuse.WriteIn{Fh: fh, Size: 10, WriteFlags: fuse.WRITE_LOCKOWNER}
	in.NodeId, in.Unique = node, 2
	_, status := f.Write(nil, in, nil)
	f.want("write without its data", status, unix.ENOMEM)
	if due, _ := f.files.open[fh].doubts.endCall(); !due {
		t.Error("the kernel's truncation would take effect")
	}
}
