package chaos

import (
	"time"

	"github.com/distrifs/distrifs/test/cluster"
)

// slowDisks delays the syncs of servers, by 0.3 to 1 s, while during runs.
func (s *stage) slowDisks(f fault, during func(), servers ...*cluster.Process) {
	by := 200*time.Millisecond + time.Duration(f.files)*100*time.Millisecond
	for _, p := range servers {
		s.say("each sync of %s takes %v", p.Name, by)
		defer p.SlowSyncs(by)()
	}
	during()
	s.say("the disks are fast again")
}

func slowChunkserver(s *stage, f fault) {
	s.slowDisks(f, func() { s.hold(f.hold) }, s.c.Chunkservers[f.server])
}

// slowLeader lasts until a leader that has followers has handed over.
func slowLeader(s *stage, f fault) {
	old := s.c.Leader()
	s.slowDisks(f, func() {
		if s.hold(f.hold); *masters > 1 {
			s.say("%s leads", s.c.Leader(old).Name)
		}
	}, old)
}

func slowElection(s *stage, f fault) {
	old := s.c.Leader()
	s.slowDisks(f, func() {
		s.say("kill -9 %s", old.Name)
		old.Kill()
		s.hold(f.hold)
		s.say("%s leads", s.c.Leader(old).Name)
	}, s.c.Others(old)...)
	s.launch(old)
}
