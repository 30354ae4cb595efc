package sim

import (
	"fmt"
	"testing"
	"time"
)

// After a snapshot, an overwrite replaces its chunk by a clone. The sync may begin at any step of that.
func TestSyncWhileAChunkIsCloned(t *testing.T) {
	stage(t, func(s *scene) {
		m := s.mount()
		f := s.log(m, 0)
		const steps = 40
		for step := range steps {
			s.snapshot(fmt.Sprint("s", step))
			s.write(f, 'b', 1<<10, 0)
			s.must(f.Sync(s.Context()))
			s.snapshot(fmt.Sprint("t", step))
			s.write(f, 'c', 100, 0)
			time.Sleep(20*time.Millisecond + time.Duration(step)*500*time.Microsecond) // the data is sent after 20 ms
			s.must(m.client.MkdirAll(s.Context(), fmt.Sprint("/d", step), 0o777))
			s.must(f.Sync(s.Context()))
		}
		other := s.mount()
		for step := range steps {
			_, err := other.client.Stat(s.Context(), fmt.Sprint("/d", step))
			s.must(err)
		}
		s.wantAt("/log", "100c 924b")
	})
}

// No snapshot waits for a client without leases, so another one can clone what it has yet to commit.
func TestCommitFollowsClones(t *testing.T) {
	for name, beforeCommit := range map[string]func(*scene){
		"in the same term": func(*scene) {},
		"after a restart":  (*scene).crashMaster,
	} {
		t.Run(name, func(t *testing.T) {
			stage(t, func(s *scene) {
				first := s.log(s.unleased(), 0)
				second := s.open(s.unleased(), first.Inode())
				s.write(first, 'b', 500, 1000)
				time.Sleep(200 * time.Millisecond) // acknowledged, but not committed
				for _, name := range []string{"s", "t"} {
					s.snapshot(name)
					s.write(second, 'c', 100, 0)
					s.must(second.Sync(s.Context()))
				}
				beforeCommit(s)
				s.must(first.Sync(s.Context()))
				s.wantAt("/log", "100c 900a 500b")
			})
		})
	}
}

// The first client syncs a chunk that a clone has replaced in the file, and finds its chain broken.
func TestFailedSyncDoesNotBringBackASnapshotsChunk(t *testing.T) {
	for failing := range replicas {
		stage(t, func(s *scene) {
			first := s.log(s.mount(), 0)
			s.write(first, 'b', 100, 0)
			second := s.open(s.mount(), first.Inode())
			s.want(second, "100b 900a") // committed, but not synced
			holders := s.holders()
			s.snapshot("s")
			s.write(second, 'c', 100, 100)
			s.must(second.Sync(s.Context()))
			holders[failing].kill()
			s.want(first, "100b 100c 800a")
			s.must(first.Sync(s.Context()))
			s.want(first, "100b 100c 800a")
			s.wantAt("/.snapshots/s/log", "100b 900a")
		})
	}
}
