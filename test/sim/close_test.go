package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
)

// writer returns a mount that creates files in the root without asking the master.
func (s *scene) writer() *mount {
	m := s.mount()
	for i := range 20 {
		s.must(s.create(m, fmt.Sprint("warm", i), 'w', 10).Close())
	}
	s.must(m.client.Sync(s.Context()))
	time.Sleep(time.Second)
	s.must(s.create(m, "last", 'w', 10).Close()) // the first close after an RPC announces nothing
	return m
}

// cutData keeps a mount from reaching the chunkservers.
func (s *scene) cutData(m *mount) (mend func()) {
	var servers []string
	for _, chunkserver := range s.c.chunks {
		servers = append(servers, chunkserver.name)
	}
	return s.c.network.cut(bothWays([]string{m.process.host}, servers)...)
}

// G1: the client dies before it has sent the commit.
func TestClosedFileOutlivesItsClient(t *testing.T) {
	testsize.Long(t)
	for what, then := range map[string]func(s *scene){
		"nothing": func(*scene) {},
		"the master restarts": func(s *scene) {
			s.c.master.kill()
			s.c.master.start()
		},
		"a chunkserver dies": func(s *scene) { s.c.chunks[0].kill() },
		"the chunkservers are down for long": func(s *scene) {
			for _, m := range s.c.chunks {
				m.kill()
			}
			time.Sleep(2 * away)
			for _, m := range s.c.chunks {
				m.start()
			}
			time.Sleep(5 * time.Second)
		},
		"nobody looks, and the power fails later": func(s *scene) {
			time.Sleep(2 * away)
			s.cutSite(false)
		},
	} {
		t.Run(what, func(t *testing.T) {
			stage(t, func(s *scene) {
				m, mtime := s.writer(), time.Unix(1e9, 0)
				s.delayData(m)
				f := s.create(m, "f", 'a', 9000)
				_, err := f.SetAttr(s.Context(), root, client.SetAttr{Mtime: &client.TimeSet{Time: mtime}})
				s.must(err)
				s.closeUncommitted(m, f)
				m.lose(s.c)
				then(s)
				reader := s.mount()
				s.wantNamed(reader, "f", "9000a")
				if attr, err := reader.client.Stat(s.Context(), "f"); err != nil || !attr.Mtime.Equal(mtime) {
					s.Errorf("the time is %v, want %v: %v", attr.Mtime, mtime, err)
				}
			})
		})
	}
}

const dataDelay = 500 * time.Millisecond

func (s *scene) delayData(m *mount) {
	for _, chunkserver := range s.c.chunks {
		s.c.network.slowDown(link{m.process.host, chunkserver.name}, dataDelay)
	}
}

// closeUncommitted follows delayData. The master is out of reach before the chain has the data.
func (s *scene) closeUncommitted(m *mount, f *client.File) {
	time.AfterFunc(dataDelay/2, func() { s.part(m, true) })
	s.must(f.Close())
}

func TestAnnouncedFile(t *testing.T) {
	testsize.Long(t)
	for what, act := range map[string]func(s *scene, m *mount){
		"its data never arrives": func(s *scene, m *mount) {
			s.cutData(m)
			f := s.create(m, "f", 'a', 9000)
			s.c.ghosts.Go(func() { f.Close() })
			time.Sleep(dataDelay)
			m.lose(s.c)
			next := s.mount()
			s.wantNamed(next, "f", "")
			g := s.open(next, f.Inode())
			s.write(g, 'b', 100, 50)
			s.want(g, "50. 100b")
			s.must(g.Close())
		},
		"the power fails": func(s *scene, m *mount) {
			s.delayData(m)
			s.closeUncommitted(m, s.create(m, "f", 'a', 9000))
			s.wantWholeOr(s.cutSite(false), "f", 9000, "9000a", "")
		},
		"its client returns after another has read it": func(s *scene, m *mount) {
			s.delayData(m)
			s.closeUncommitted(m, s.create(m, "f", 'a', 9000))
			s.wantNamed(s.mount(), "f", "9000a")
			s.c.network.healAll()
			s.must(m.client.Sync(s.Context()))
			s.wantNamed(m, "f", "9000a")
		},
	} {
		t.Run(what, func(t *testing.T) {
			stage(t, func(s *scene) {
				act(s, s.writer())
				s.must(s.c.healed(s.mount(), false))
			})
		})
	}
}

func TestAsynchronousCloseIsAwaited(t *testing.T) {
	testsize.Long(t)
	for what, then := range map[string]func(s *scene, m *mount) (name string){
		"by another mount": func(s *scene, _ *mount) string {
			s.wantNamed(s.mount(), "f", "9000a")
			return "f"
		},
		"by a sync of the mount": func(s *scene, m *mount) string {
			s.must(m.client.Sync(s.Context()))
			return "f"
		},
		"by a sync of the directory": func(s *scene, m *mount) string {
			s.must(m.client.SyncDir(s.Context(), proto.RootInode))
			return "f"
		},
		"by a rename": func(s *scene, m *mount) string {
			s.rename(m, "f", "warm0")
			time.Sleep(dataDelay / 2)
			return "warm0"
		},
		"by a rename of a directory": func(s *scene, m *mount) string {
			s.must(m.client.MkdirAll(s.Context(), "d", 0o777))
			s.rename(m, "d", "e")
			time.Sleep(dataDelay / 2)
			return "f"
		},
	} {
		t.Run(what, func(t *testing.T) {
			stage(t, func(s *scene) {
				m := s.writer()
				s.delayData(m)
				f, began := s.create(m, "f", 'a', 9000), time.Now()
				if s.must(s.c.closeAsync(m, f)); time.Since(began) >= dataDelay {
					s.Error("close has waited")
				}
				name := then(s, m)
				m.lose(s.c)
				s.wantNamed(s.mount(), name, "9000a")
			})
		})
	}
}
