package chaos

import (
	"strings"
	"time"

	"github.com/distrifs/distrifs/test/cluster"
)

func restartMount(s *stage, f fault) {
	m := s.c.Mounts[f.server%2]
	s.say("restart %s", m.Name)
	if out, err := m.Restart(); err != nil {
		s.t.Fatalf("%v: %s", err, out)
	}
}

// restartInFailover may have the restart refused, but no program may notice either.
func restartInFailover(s *stage, f fault) {
	m := s.c.Mounts[f.server%2]
	s.say("restart %s", m.Name)
	restart := s.c.Command("/", cluster.Binary(s.t, "distrifs-mount"), "--restart", m.Path)
	time.Sleep(time.Duration(f.seed % uint64(300*time.Millisecond)))
	killMaster(s, f)
	if out, err := restart.Wait(cluster.JobLimit); err != nil && !strings.Contains(out, "goes on as before") {
		s.t.Fatalf("%v: %s", err, out)
	}
}

func killWorker(s *stage, f fault) {
	if s.crashed == nil {
		s.crashed = s.c.NewMount()
	}
	if s.load == nil {
		s.load = s.c.Load()
	}
	s.crashed.Launch()
	s.crashed.WaitReady()
	s.load.Start(s.crashed)
	s.load.Progress()
	s.hold(f.hold)
	s.say("kill -9 the worker of %s", s.crashed.Name)
	s.load.CrashWorker(s.crashed)
	_, _ = s.c.Command("/", "sync", s.crashed.Path).Wait(cluster.JobLimit) // reports what the writer left unsaved
	s.load.Start(s.crashed)
	s.load.Progress()
	s.load.Finish()
	s.crashed.Stop()
}
