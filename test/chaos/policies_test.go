package chaos

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/distrifs/distrifs/test/cluster"
)

// archiveChunks is the size of a coded file that is never written again, so that its shards go
// through every fault.
const archiveChunks = 4

// conversions are the policies that the last worker's files get in turn.
var conversions = []string{
	"--erasure 3+2 --after 0s --spread rack",
	"--label ssd --cold-label hdd --after 4s --spread rack",
	"--erasure 2+2 --after 1s --spread rack",
	"--default",
	"--erasure 4+2 --after 0s --spread rack",
}

func (s *stage) setPolicy(path, flags string) *cluster.Job {
	return s.c.Tool(append([]string{"policy", "set", "-r", ":/" + path}, strings.Fields(flags)...)...)
}

// setPolicies creates the directories. Every policy survives the loss of a rack.
func (s *stage) setPolicies() {
	s.setPolicy("", fmt.Sprintf("--replicas %d --spread rack", replicas)).Must()
	s.c.Tool("mkdir", ":/"+workDir, ":/"+programsDir).Must()
	for i := range workers {
		s.c.Tool("mkdir", ":/"+workerDir(i)).Must()
	}
	s.c.Shell(s.dir, fmt.Sprintf("head -c %d /dev/urandom >archive", archiveChunks*chunkSize))
	s.c.Tool("cp", s.dir+"/archive", ":/archive").Must()
	for _, path := range []string{"archive", workerDir(1)} {
		s.setPolicy(path, "--erasure 4+2 --after 0s --spread rack").Must()
	}
	s.setPolicy(workerDir(workers-1), conversions[0]).Must()
	if coded := s.c.WaitPolicy(healLimit, "/archive").GetCoded().GetChunks(); coded != archiveChunks {
		s.t.Fatalf("%d chunks of the archive are coded", coded)
	}
}

// checkArchive reads the archive with a new client.
func (s *stage) checkArchive() {
	s.t.Helper()
	s.c.Tool("cp", ":/archive", s.dir+"/archive.read").Must()
	s.c.Shell(s.dir, "cmp archive archive.read; rm archive.read")
}

// checkPolicies runs after the workers have ended.
func (s *stage) checkPolicies() {
	s.t.Helper()
	for i := range workers {
		s.c.WaitPolicy(healLimit, "/"+workerDir(i))
	}
	if s.mostCoded <= archiveChunks {
		s.t.Fatal("no chunk was erasure-coded while its worker ran")
	}
}

// loseRack shows that all data stays available, and that the workers go on, without a rack.
func loseRack(s *stage, f fault) {
	s.until("every chunk is spread over the racks", func() error {
		status, err := s.c.Status()
		if n := status.GetChunks().GetMisplaced(); n > 0 {
			return fmt.Errorf("%d chunks are misplaced", n)
		}
		return err
	})
	rack := s.c.Rack(f.server % racks)
	s.say("lose the rack of %s and %s, for at least %v", rack[0].Name, rack[1].Name, f.hold)
	for _, p := range rack {
		p.Kill()
	}
	s.checkArchive()
	s.c.WaitAlive()
	lost := time.Now()
	before := s.calls()
	s.until("no chunk is missing, and every worker goes on", func() error {
		status, err := s.c.Status()
		if n := status.GetChunks().GetMissing(); n > 0 {
			return fmt.Errorf("%d chunks are missing", n)
		}
		for i, calls := range s.calls() {
			if calls < before[i]+50 {
				err = errors.Join(err, fmt.Errorf("%s is waiting", workerName(i)))
			}
		}
		return err
	})
	s.hold(f.hold - time.Since(lost))
	s.say("the rack is back")
	s.launch(rack...)
}

// calls returns how many calls each worker has finished.
func (s *stage) calls() (calls [workers]int) {
	for i := range calls {
		calls[i] = s.progressOf(i).Calls
	}
	return calls
}

// convertTree kills the leader at some point of a conversion.
func convertTree(s *stage, f fault) {
	s.conversions++
	path, policy := workerDir(workers-1), conversions[s.conversions%len(conversions)]
	s.say("convert %s: %s", path, policy)
	s.until("the policy is accepted", func() error { // an earlier job may still run
		if out, err := s.setPolicy(path, policy).Wait(cluster.JobLimit); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
	s.hold(time.Duration(f.seed%1500) * time.Millisecond)
	killMaster(s, f)
}
