package chaos

import (
	"os"
	"slices"

	"github.com/distrifs/distrifs/test/cluster"
)

func killMaster(s *stage, f fault) { s.killAll([]*cluster.Process{s.c.Leader()}, f.hold) }
func stopMaster(s *stage, f fault) { s.stop(s.c.Leader(), f.hold) }

func (s *stage) follower(f fault) *cluster.Process {
	followers := s.c.Others(s.c.Leader())
	return followers[f.server%len(followers)]
}

func stopFollower(s *stage, f fault) { s.stop(s.follower(f), f.hold) }

func killMajority(s *stage, f fault) {
	s.killAll(s.c.Others(s.c.Masters[f.server%len(s.c.Masters)]), f.hold)
}

func transferLeadership(s *stage, f fault) {
	to := s.follower(f)
	s.say("transfer the leadership to %s", to.Name)
	s.c.Tool("masters", "transfer", to.Address).Must()
}

func wipeLeader(s *stage, f fault) {
	p := s.c.Leader()
	s.say("kill -9 %s and wipe its disk, for %v", p.Name, f.hold)
	p.Kill()
	if err := os.RemoveAll(p.Dir); err != nil {
		s.t.Fatal(err)
	}
	s.hold(f.hold)
	s.say("%s joins again", p.Name)
	p.Args = append(p.Args, "--join", s.c.MasterList())
	p.Launch()
}

// partLeader leaves the clients connected to all masters.
func partLeader(s *stage, f fault) {
	p := s.c.Leader()
	s.part(f, p.Host, "the other masters", hostsOf(s.c.Others(p))...)
}

// loseHost loses the leader, its chunkserver and a mount that is being written to. The host is cut
// off first, so that no connection is reset.
func loseHost(s *stage, f fault) {
	if s.doomed == nil {
		s.doomed = s.c.NewMount()
	}
	if s.load == nil {
		s.load = s.c.Load()
	}
	leader := s.c.Leader()
	chunkserver := s.c.Chunkservers[slices.Index(s.c.Masters, leader)]
	s.doomed.Host = leader.Host
	s.doomed.Launch()
	s.doomed.WaitReady()
	s.load.Start(s.doomed)
	s.load.Progress()

	s.say("lose the host of %s, %s and %s, for %v", leader.Name, chunkserver.Name, s.doomed.Name, f.hold)
	mend := s.network.Isolate(s.t, leader.Host)
	leader.Kill()
	chunkserver.Kill()
	s.load.Crash(s.doomed)
	s.hold(f.hold)
	s.load.Finish() // what it had synced is there without its host
	s.say("the host is back")
	mend()
	s.launch(leader, chunkserver)
}
