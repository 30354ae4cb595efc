package sim

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	judgeEvery = 500 * time.Millisecond
	// noticeTime is how long the death of a server may go unreported.
	noticeTime = 15 * time.Second
)

// sparing lists the faults that cut no chunkserver but the round's victims off from the leader.
var sparing = []fault{
	kills, powers, flips, sick, pauses, fullLogs, clones, rollbacks, rebalances, policies, racks,
	crashes, restarts, transfers, lags, revocations, strangers, exports, snapshots, drains,
}

// running returns nil while the machine has no process that serves.
func (m *machine) running() server {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.server
}

// leaderStatus asks the leader directly, so that faults of the network hide nothing. It returns
// nil if none answers.
func (c *cluster) leaderStatus() *pb.StatusReply {
	master, ok := c.group.leader().running().(judgedMaster)
	if !ok {
		return nil
	}
	status, _ := master.Status(context.Background(), &pb.StatusRequest{})
	return status
}

func problem(v diagnosis.Verdict, code string) string {
	if i := slices.IndexFunc(v.Problems, func(p diagnosis.Problem) bool { return p.Code == code }); i >= 0 {
		return v.Problems[i].Summary
	}
	return ""
}

// runJudged is run, during which the verdict must neither accuse a chunkserver that nothing has
// happened to, nor overlook one that is down.
func (r *round) runJudged() {
	done, watched := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(watched)
		ran := map[*machine]time.Time{}
		for {
			for _, m := range r.chunks {
				if ran[m].IsZero() || m.running() != nil {
					ran[m] = time.Now()
				}
			}
			if status := r.leaderStatus(); status != nil {
				if err := r.judge(status, ran); err != nil {
					r.history.violate(err)
					return
				}
			}
			select {
			case <-time.After(judgeEvery):
			case <-done:
				return
			}
		}
	}()
	r.run()
	close(done)
	<-watched
}

func (r *round) judge(status *pb.StatusReply, ran map[*machine]time.Time) error {
	v := diagnosis.Of(status, time.Now())
	r.history.count("verdicts during faults")
	spared := !slices.ContainsFunc(r.faults, func(f fault) bool { return !slices.Contains(sparing, f) })
	for _, m := range r.chunks {
		switch accused := strings.Contains(problem(v, "dead_chunkservers"), "("+address(m.name)+")"); {
		case accused && spared && !slices.Contains(r.victims, m):
			return fmt.Errorf("nothing has happened to %s, but health says %v", m.name, v)
		case v.Severity == diagnosis.OK && time.Since(ran[m]) > noticeTime && !slices.Contains(r.faults, rebalances) && !slices.Contains(r.faults, clones):
			return fmt.Errorf("%s has been down for %v, but health says %v", m.name, time.Since(ran[m]), v)
		}
	}
	return nil
}

// checkVerdict compares the verdict on a cluster that has healed with what is true of it: all its
// servers run, and it takes writes.
func (c *cluster) checkVerdict() error {
	status := c.leaderStatus()
	if status == nil {
		return nil
	}
	v := diagnosis.Of(status, time.Now())
	c.history.count("verdicts after a round")
	for code, holds := range map[string]bool{
		"dead_chunkservers": false, "missing_chunks": false, "writes_blocked": false, "policy_unwritable": false,
		"unreachable_masters": false, "stale_directory": false, "restore_pending": false, "certificate_expired": false,
		"decommissioning": false, "rebalancing": false, "maintenance": false, "backup_failed": false, "policy_blocked": false,
		"two_masters": len(c.group.members()) == 2,
	} {
		if (problem(v, code) != "") != holds {
			return fmt.Errorf("%s is %v after the round, but health says %v", code, holds, v)
		}
	}
	if c.archive == nil && !c.hasFeatures() && problem(v, "policy_conversion") != "" {
		return fmt.Errorf("nobody has set a policy, but health says %v", v)
	}
	return nil
}
