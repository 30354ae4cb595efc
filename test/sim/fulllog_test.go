package sim

import (
	"testing"
	"time"

	"github.com/distrifs/distrifs/proto"
)

// fillLog leaves the master refusing changes.
func (s *scene) fillLog() {
	s.Helper()
	s.c.fillMasterDisk()
	s.must(s.c.exhaustLog())
	_, err := s.c.mounts[0].client.Mkdir(s.Context(), root, proto.RootInode, "refused", 0o777)
	if proto.KindOf(err) != proto.NoSpace {
		s.Fatalf("mkdir with a full log: %v", err)
	}
}

func (s *scene) creator() *creator {
	s.Helper()
	files, err := s.c.newCreator(s.mount())
	s.must(err)
	return files
}

// G2: a file closed while the master's disk is full outlives its client, and can be read before
// space is back.
func TestClosedFilesSurviveAFullLog(t *testing.T) {
	for name, then := range map[string]func(*machine){
		"the master runs on":   func(*machine) {},
		"the master is killed": func(m *machine) { m.kill(); m.start() },
		"the master is stopped": func(m *machine) {
			_ = m.stop() // there is no space for a checkpoint
			m.start()
		},
	} {
		t.Run(name, func(t *testing.T) {
			stage(t, func(s *scene) {
				files := s.creator()
				before := len(files.closed)
				s.fillLog()
				for range 5 {
					s.must(files.create())
				}
				if n := len(files.closed) - before; n != 1 {
					s.Errorf("%d files were created, want only the one before the client learned of the full disk", n)
				}
				files.mount.lose(s.c)
				then(s.c.master)
				s.must(files.verify(s.mount()))
			})
		})
	}
}

// G1: writes that have returned get their chunks and are committed, even if a chain must change.
func TestWritesAreCommittedWithAFullLog(t *testing.T) {
	stage(t, func(s *scene) {
		a := s.mount()
		f := s.log(a, 0)
		s.fillLog()
		for _, m := range s.c.chunks[:3] {
			m.kill()
			m.start()
		}
		s.write(f, 'b', chunkSize, 1000)
		s.must(f.Close())
		s.crash(a, f, "1000a 1048576b")
	})
}

// Once the reserve is used up close waits, and the master can still be stopped.
func TestCloseWaitsWhenTheLogReserveIsUsedUp(t *testing.T) {
	stage(t, func(s *scene) {
		files := s.creator()
		s.fillLog()
		s.must(files.burst())
		closed := make(chan error, 1)
		go func() { closed <- files.create() }()
		time.Sleep(5 * time.Second)
		go s.c.mounts[0].close() // the end of its session waits for the log too
		s.c.mounts[0].lost = true
		time.Sleep(5 * time.Second)
		if len(closed) > 0 {
			s.Error("close returned although the log cannot take the file")
		}
		if s.c.master.stop() == nil {
			s.Error("the master stopped with changes unlogged and reported no error")
		}
		s.c.master.start()
		time.Sleep(5 * time.Second)
		s.c.freeMasterDisk()
		s.must(<-closed)
		s.must(files.verify(s.mount()))
	})
}
