package sim

import (
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/proto"
)

// L8: the reflink has not raised the change counter, but must still fence the expired writer.
func TestLateWritesDoNotReachACopy(t *testing.T) {
	for _, restart := range []bool{false, true} {
		stage(t, func(s *scene) {
			a, ctx := s.mount(), s.Context()
			f := s.newFile(a, proto.RootInode, "f")
			s.write(f, 'a', 100, 0)
			s.must(f.Sync(ctx))
			time.Sleep(100 * time.Millisecond)
			s.isolate(a, true)
			if s.write(f, 'x', 50, 20); restart {
				s.crashMaster()
			}
			b := s.mount()
			source, err := b.client.OpenInode(ctx, root, f.Inode(), unix.O_RDONLY)
			s.must(err)
			target := s.newFile(b, proto.RootInode, "copy")
			_, err = source.CopyRange(ctx, target, 0, 0, 100)
			s.must(err)
			s.must(target.Sync(ctx))
			s.isolate(a, false)
			s.wantExpired("fsync", f.Sync(ctx))
			s.want(s.open(s.mount(), target.Inode()), "100a")
		})
	}
}
