package chaos

import (
	"errors"
	"os"
	"slices"
	"time"

	"github.com/distrifs/distrifs/test/cluster"
)

func killMaster(s *stage, f fault) { s.killAll([]*cluster.Process{s.c.Leader()}, f.hold) }
func stopMaster(s *stage, f fault) { s.stop(s.c.Leader(), f.hold) }

func (s *stage) follower(f fault) *cluster.Process {
	followers := s.c.Others(s.c.Leader())
	return followers[f.server%len(followers)]
}

func stopFollower(s *stage, f fault) { s.stop(s.follower(f), f.hold) }

// flapLeader leaves the masters with a longer election timeout for the faults that follow.
func flapLeader(s *stage, f fault) {
	for end := time.Now().Add(f.hold); time.Now().Before(end); s.hold(time.Second) {
		s.stop(s.c.Leader(), 1500*time.Millisecond)
	}
}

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

// replaceMaster replaces a master, often the leader, by one on a new host, which leads for a while.
// Then it changes back, because the other faults and the command lines rely on the first addresses.
func replaceMaster(s *stage, f fault) {
	first := slices.Clone(s.c.Masters)
	old := first[f.server%len(first)]
	if f.way == bothWays {
		old = s.c.Leader()
	}
	spare := s.c.NewMaster()
	s.say("replace %s by %s, for %v", old.Name, spare.Name, f.hold)
	s.exchangeMasters(old, spare)
	if s.c.Leader() != spare {
		s.c.Tool("masters", "transfer", spare.Address).Must()
	}
	s.hold(f.hold)
	s.say("replace %s by %s", spare.Name, old.Name)
	old.Args = append(old.Args, "--join", s.c.MasterList())
	s.c.Reenroll(old)
	s.exchangeMasters(spare, old)
	s.c.Masters = first
}

// exchangeMasters adds a master with an empty directory, and then removes another.
func (s *stage) exchangeMasters(out, in *cluster.Process) {
	in.Launch()
	s.c.WaitMasters()
	s.c.Tool("masters", "remove", out.Address).Must()
	s.until(out.Name+" has exited", func() error {
		if out.Running() {
			return errors.New("it still runs")
		}
		return nil
	})
	s.c.WaitMasters()
	if err := os.RemoveAll(out.Dir); err != nil {
		s.t.Fatal(err)
	}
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
