package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/distrifs/distrifs/proto"
)

// When every replica loses its page cache, fsync fails. When only the processes die, it succeeds.
func TestSyncAfterAllChunkserversRestart(t *testing.T) {
	for _, remounted := range []bool{false, true} {
		t.Run(fmt.Sprint("remounted: ", remounted), func(t *testing.T) {
			stage(t, func(s *scene) {
				f := s.log(s.mount(), 0)
				s.write(f, 'n', 1000, 0)
				s.must(f.Flush(s.Context()))
				for i, m := range s.c.chunks {
					if remounted {
						m.remount(uint64(i))
					} else {
						m.kill()
					}
				}
				time.Sleep(time.Second)
				for _, m := range s.c.chunks {
					m.start()
				}
				err := f.Sync(s.Context())
				if !remounted {
					s.must(err)
					s.want(s.open(s.mount(), f.Inode()), "1000n")
				} else if proto.KindOf(err) != proto.IO {
					s.Errorf("fsync returns %v", err)
				}
			})
		})
	}
}
