package sim

import (
	"slices"
	"testing"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
)

// The handover takes longer than a lease lasts, and a request waits for that lease meanwhile.
func TestLeaderThatIsCutOffExpiresNoSession(t *testing.T) {
	stage(t, func(s *scene) {
		c := s.c
		for _, m := range c.group.all[1:3] {
			c.group.add(m)
		}
		s.must(c.awaitMasters())
		holder, other, old := s.mount(), s.mount(), c.group.leader()
		f := s.newFile(holder, proto.RootInode, "f")
		_, err := f.SetLock(s.Context(), client.Lock{Owner: 1, Mode: client.LockExclusive, End: client.LockEnd}, true)
		s.must(err)
		s.write(f, 'x', 100, 0)
		time.Sleep(leaseTime)
		s.write(f, 'x', 100, 100)

		defer c.network.cut(bothWays([]string{old.name}, []string{holder.process.host})...)()
		read := make(chan struct{})
		go func() {
			defer close(read)
			if n, err := s.open(other, f.Inode()).ReadAt(make([]byte, 200), 0); n != 200 {
				t.Errorf("read %d bytes: %v", n, err)
			}
		}()
		time.Sleep(100 * time.Millisecond)
		peers := slices.Clone(c.chunkservers[:])
		for _, m := range c.mounts {
			peers = append(peers, m.process.host)
		}
		defer c.network.cut(bothWays([]string{old.name}, peers)...)()
		<-read
		if c.group.leader() == old {
			t.Fatal("it still leads")
		}
		s.write(f, 'x', 100, 200)
		s.must(f.Sync(s.Context()))
	})
}
