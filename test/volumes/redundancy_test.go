package volumes

import (
	"errors"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
)

// Conversions, moves and trims raise versions, which the replicas adopt a moment later. That costs no
// redundancy, so the status must not raise an alarm.
func TestPlannedChangesKeepTheStatusHealthy(t *testing.T) {
	s := newPolicyScene(t, cluster.Options{Chunkservers: 4, Racks: 4, Labels: []string{"ssd", "hdd"}, Replicas: 2, Background: -1})
	m := s.Mount()
	s.Shell(m.Path, "mkdir d; for f in d/{1..30}; do head -c 2M /dev/urandom >$f; done; sync d/*")
	s.WaitPolicy(policyLimit, "/d")

	// watch polls the status until a job has ended and /d meets its policy.
	watch := func(what string, job *cluster.Job) {
		t.Helper()
		cluster.Until(t, policyLimit, what+" has ended", func() error {
			for range 20 {
				status, err := s.Status()
				if n := status.GetChunks(); err != nil || n.UnderReplicated+n.Missing > 0 {
					t.Errorf("during %s: %d chunks are under-replicated and %d missing; error: %v", what, n.GetUnderReplicated(), n.GetMissing(), err)
					break
				}
			}
			if !job.Done() {
				return errors.New("its command still runs")
			}
			return cluster.PolicyMet(s.Policy("/d"))
		})
		job.Must()
	}
	setPolicy := func(flags string) *cluster.Job { return s.Tool(strings.Fields("policy set -r :/d " + flags)...) }
	watch("the first move", setPolicy("--replicas 2 --label ssd"))
	watch("the second move", setPolicy("--replicas 2 --label hdd"))
	watch("encoding", setPolicy("--replicas 2 --erasure 2+1 --after 0s"))
	if coded := s.WaitPolicy(policyLimit, "/d").GetCoded().GetChunks(); coded != 30 {
		t.Fatalf("%d of 30 chunks are coded", coded)
	}
	watch("overwriting", s.Command(m.Path, "bash", "-ec", "for f in d/{1..15}; do echo new 1<>$f; done; sync d/*"))
	watch("truncation", s.Command(m.Path, "bash", "-ec", "truncate -s 1100K d/{10..20}"))
	watch("decoding", setPolicy("--replicas 2"))
}
