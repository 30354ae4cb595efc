package sim

import (
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/diagnosis"
)

// A new leader knows no chunkserver at first. That is neither an outage nor a reason to call the
// data safe.
func TestVerdictThroughAFailover(t *testing.T) {
	stage(t, func(s *scene) {
		c := s.c
		for _, m := range c.group.all[1:3] {
			c.group.add(m)
		}
		s.must(c.awaitMasters())
		s.log(s.mount(), 3)
		s.must(c.healed(c.mounts[0], false))
		s.must(c.checkVerdict())

		old, lost := c.group.leader(), c.chunks[0]
		old.kill()
		lost.kill()
		defer old.start()
		defer lost.start()
		var v diagnosis.Verdict
		for began := time.Now(); time.Since(began) < noticeTime; time.Sleep(time.Millisecond + time.Since(began)/50) {
			status := c.leaderStatus()
			if status == nil {
				continue
			}
			if v = diagnosis.Of(status, time.Now()); v.Severity != diagnosis.Warning {
				t.Fatalf("after %v health says %v", time.Since(began), v)
			}
			for _, n := range status.Nodes {
				if diagnosis.Dead(n) && n.Address != address(lost.name) {
					t.Fatalf("after %v health says %v", time.Since(began), v)
				}
			}
		}
		if problem(v, "dead_chunkservers") == "" || problem(v, "unreachable_masters") == "" {
			t.Errorf("in the end health says %v", v)
		}
	})
}
