package sim

import (
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/testsize"
)

func (s *scene) snapshot(name string) {
	s.Helper()
	_, err := s.c.mounts[0].client.CreateSnapshot(s.Context(), "/", name, nil)
	s.must(err)
}

// wantAt is want for a path, through a new client.
func (s *scene) wantAt(path, want string) {
	s.Helper()
	f, err := s.mount().client.Open(s.Context(), path)
	s.must(err)
	s.want(f, want)
	s.must(f.Close())
}

// wantOnEveryReplica is wantAt while each pair of chunkservers in turn is hidden from the reader.
func (s *scene) wantOnEveryReplica(path, want string) {
	s.Helper()
	for i := range s.c.chunks {
		m := s.mount()
		for _, hidden := range []int{i, (i + 1) % len(s.c.chunks)} {
			s.c.network.part(link{m.process.host, s.c.chunks[hidden].name})
		}
		f, err := m.client.Open(s.Context(), path)
		s.must(err)
		s.want(f, want)
		s.must(f.Close())
	}
}

// unleased connects a client that the master cannot recall anything from.
func (s *scene) unleased() *mount {
	p := &process{host: s.c.uniqueName("unleased"), network: s.c.network}
	options := s.c.clientOptions(p, healTime)
	options.NoLeases = true
	connection, err := client.Dial(s.Context(), s.c.group.addresses(nil), options)
	s.must(err)
	m := &mount{process: p, client: connection}
	s.c.mounts = append(s.c.mounts, m)
	return m
}

// Only the fence stops this overwrite, because the chunk keeps its version.
func TestCachedLocationCannotChangeASnapshot(t *testing.T) {
	stage(t, func(s *scene) {
		f := s.log(s.unleased(), 0)
		s.snapshot("s")
		s.write(f, 'b', 100, 0)
		s.must(f.Sync(s.Context()))
		s.wantOnEveryReplica("/.snapshots/s/log", "1000a")
		s.wantAt("/log", "100b 900a")
	})
}

// The client's write is on the wire while the snapshot is taken, and arrives afterwards.
func TestPausedClientCannotChangeASnapshot(t *testing.T) {
	for name, connect := range map[string]func(*scene) *mount{"with leases": (*scene).mount, "without": (*scene).unleased} {
		t.Run(name, func(t *testing.T) {
			stage(t, func(s *scene) {
				paused := connect(s)
				f := s.log(paused, 0)
				s.part(paused, true)
				for _, m := range s.c.chunks {
					s.c.network.part(link{paused.process.host, m.name})
				}
				s.write(f, 'b', 100, 0)
				synced := make(chan error)
				go func() { synced <- f.Sync(s.Context()) }()
				time.Sleep(100 * time.Millisecond)
				s.snapshot("s")
				s.c.network.healAll()
				if <-synced == nil {
					s.wantAt("/log", "100b 900a")
				}
				s.wantOnEveryReplica("/.snapshots/s/log", "1000a")
			})
		})
	}
}

func TestSnapshotSurvivesABlackout(t *testing.T) {
	stage(t, func(s *scene) {
		f := s.log(s.mount(), 3) // under construction
		s.write(f, 'b', 2000, 500)
		s.snapshot("s")
		for _, m := range s.c.mounts {
			m.lose(s.c)
		}
		s.c.losePower(append(machinesOf(s.c.group.members()), s.c.chunks...), time.Second)
		s.must(s.c.healed(s.mount(), false))
		s.wantOnEveryReplica("/.snapshots/s/log", "500a 2000b")
	})
}

func TestSnapshotSurvivesACrashOfTheMasterAtAnyStep(t *testing.T) {
	testsize.Long(t)
	const steps = 16
	var takes time.Duration // without a crash
	for step := range time.Duration(steps + 1) {
		stage(t, func(s *scene) {
			writer := s.mount()
			f := s.log(writer, 0)
			s.write(f, 'b', 100, 950)
			began, restarted := time.Now(), make(chan struct{})
			go func() {
				defer close(restarted)
				if step > 0 {
					time.Sleep(takes * step / steps)
					s.c.master.kill()
					s.c.master.start()
				}
			}()
			if s.snapshot("s"); step == 0 {
				takes = time.Since(began)
			}
			<-restarted
			s.write(f, 'c', 1050, 0)
			s.must(f.Close())
			s.wantAt("/.snapshots/s/log", "950a 100b")
			s.wantAt("/log", "1050c")
			if list, err := writer.client.Snapshots(s.Context(), "/", false); err != nil || len(list.Snapshots) != 1 {
				s.Errorf("step %d: %v, %v", step, list, err)
			}
		})
	}
}

// A snapshot's fence outdates every client's locations, which must not be noticed elsewhere.
func TestSnapshotCopiesNothingOutsideItsVolume(t *testing.T) {
	stage(t, func(s *scene) {
		m := s.mount()
		s.must(m.client.MkdirAll(s.Context(), "/volume", 0o777))
		f, err := m.client.OpenFile(s.Context(), "/outside", unix.O_RDWR|unix.O_CREAT, 0o666)
		s.must(err)
		for i := range int64(10) {
			s.write(f, 'a', 100, 100*i)
			s.must(f.Sync(s.Context()))
			_, err := m.client.CreateSnapshot(s.Context(), "/volume", s.c.uniqueName("s"), nil)
			s.must(err)
		}
		s.wantAt("/outside", "1000a")
		if status, err := m.client.Status(s.Context()); err != nil || status.Chunks.Committed != 1 {
			s.Errorf("chunks: %v, %v", status.GetChunks(), err)
		}
	})
}
