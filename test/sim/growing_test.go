package sim

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/meta"
)

// G1, G2: a file that grew, and was synced, is as long as it was, and no longer, after the death of who wrote it.
func TestWhereAFileEndsAfterACrash(t *testing.T) {
	testsize.Long(t)
	for what, act := range map[string]func(s *scene){
		"somebody else goes on appending": func(s *scene) {
			a, b := s.mount(), s.mount()
			f := s.log(a, 0)
			g, err := b.client.OpenInode(s.Context(), root, f.Inode(), unix.O_RDWR|unix.O_APPEND)
			s.must(err)
			s.append(f, 1000, 5)
			a.lose(s.c)
			s.write(g, 'b', 100, 0)
			s.must(g.Sync(s.Context()))
			s.want(g, "1500a 100b")
		},
		"somebody else wrote behind the end, and died": func(s *scene) {
			a, b := s.mount(), s.mount()
			f := s.log(a, 0)
			s.write(s.open(b, f.Inode()), 'b', 2000, 1000)
			time.Sleep(200 * time.Millisecond) // sent, and not committed
			b.lose(s.c)
			s.append(f, 1000, 5)
			s.crash(a, f, "1500a")
		},
		"somebody else wrote to its first chunk, and died": func(s *scene) {
			a, b := s.mount(), s.mount()
			f := s.log(b, 0)
			s.truncate(b, f, 0)
			s.write(f, 'b', 5000, 0)
			time.Sleep(200 * time.Millisecond)
			b.lose(s.c)
			time.Sleep(away)
			g := s.open(a, f.Inode())
			s.write(g, 'a', 100, 3000)
			s.must(g.Sync(s.Context()))
			s.want(g, "3000. 100a")
			s.append(g, 3100, 5)
			s.crash(a, g, "3000. 600a")
		},
		"somebody else cut it off": func(s *scene) {
			a, b := s.mount(), s.mount()
			f := s.log(a, 0)
			s.truncate(b, f, 500)
			mode := uint32(0o600)
			_, err := a.client.SetAttr(s.Context(), root, f.Inode(), client.SetAttr{Mode: &mode})
			s.must(err)
			s.append(f, 500, 3)
			s.crash(a, f, "800a")
		},
		"an extension was interrupted": func(s *scene) {
			a := s.mount()
			f := s.log(a, 0)
			s.c.master.kill()
			ctx, cancel := context.WithTimeout(s.Context(), 2*time.Second)
			defer cancel()
			// By path, because the client would queue that of an open file.
			if _, err := a.client.SetAttr(ctx, root, f.Inode(), client.SetAttr{Size: new(uint64(50_000))}); err == nil {
				s.Fatal("it was not")
			}
			s.c.master.start()
			time.Sleep(3 * time.Minute)
			s.append(f, 1000, 5)
			s.crash(a, f, "1500a")
		},
		"an extension was queued while the master was down": func(s *scene) {
			a := s.mount()
			f := s.log(a, 0)
			s.c.master.kill()
			s.must(f.Truncate(s.Context(), 50_000))
			s.c.master.start()
			time.Sleep(3 * time.Minute)
			s.write(f, 'a', 500, 1000)
			s.must(f.Sync(s.Context()))
			s.crash(a, f, "1500a 48500.")
		},
		"a gap was written": func(s *scene) {
			a := s.mount()
			f := s.log(a, 5)
			s.write(f, 'z', 100, 2_500_000)
			time.Sleep(25 * time.Millisecond) // some of it was sent
			s.crash(a, f, "1500a")
		},
		"the master is started again without leases": func(s *scene) {
			a := s.mount()
			f := s.log(a, 5)
			s.c.master.kill()
			s.c.master.open = func(m *machine, p *process) (server, error) {
				return meta.Open(context.Background(), meta.Config{Dir: "/master", FS: m.view(p), Dial: p.dial, Logger: s.c.log})
			}
			s.c.master.start()
			_, err := s.mount().client.GetAttr(s.Context(), f.Inode())
			s.must(err)
			s.append(f, 1500, 1)
			s.crash(a, f, "1600a")
		},
		"all lose their power, and the chunkservers come back last": func(s *scene) {
			a := s.mount()
			f := s.log(a, 5)
			a.lose(s.c)
			for i, m := range append([]*machine{s.c.master}, s.c.chunks...) {
				m.lose(uint64(i))
			}
			dice := rand.New(rand.NewPCG(1, 1))
			s.c.master.power(dice)
			b := s.mount()
			_, err := b.client.GetAttr(s.Context(), f.Inode())
			s.must(err)
			time.Sleep(time.Minute)
			_, err = b.client.GetAttr(s.Context(), f.Inode())
			s.must(err)
			for _, m := range s.c.chunks {
				m.power(dice)
			}
			time.Sleep(time.Minute)
			s.want(s.open(b, f.Inode()), "1500a")
		},
	} {
		t.Run(what, func(t *testing.T) { stage(t, act) })
	}
}

// What failed to be written is not in the file afterwards.
func TestEndAfterAFailedWrite(t *testing.T) {
	testsize.Long(t)
	for alive := range chunkServers {
		t.Run(fmt.Sprint(alive), func(t *testing.T) {
			stage(t, func(s *scene) {
				a := s.mount()
				f := s.log(a, 0)
				s.truncate(a, f, 0)
				others := append(append([]*machine{}, s.c.chunks[:alive]...), s.c.chunks[alive+1:]...)
				for _, m := range others {
					m.kill()
				}
				s.write(f, 'x', 5000, 0)
				if f.Sync(s.Context()) == nil {
					s.Fatal("it was written to one chunkserver")
				}
				for _, m := range others {
					m.start()
				}
				time.Sleep(10 * time.Second)
				s.append(f, 0, 5)
				s.crash(a, f, "500a")
			})
		})
	}
}

// A time that was set, and synced, stands, though the file had grown before.
func TestTimeOfAGrowingFile(t *testing.T) {
	stage(t, func(s *scene) {
		a := s.mount()
		f := s.log(a, 5)
		s.write(f, 'a', 100, 1500)
		then := time.Unix(981173106, 0)
		_, err := a.client.SetAttr(s.Context(), root, f.Inode(), client.SetAttr{Mtime: &client.TimeSet{Time: then}})
		s.must(err)
		s.must(f.Sync(s.Context()))
		s.crash(a, f, "1600a")
		attr, err := s.mount().client.GetAttr(s.Context(), f.Inode())
		s.must(err)
		if !attr.Mtime.Equal(then) {
			s.Errorf("%v, want %v", attr.Mtime, then)
		}
	})
}

// G1: a power cut may shorten a file under construction by its unsynced appends, but adds no zeros.
func TestGrowingFileNeverEndsInZeros(t *testing.T) {
	stage(t, func(s *scene) {
		m, synced := s.mount(), append(bytes.Repeat([]byte("a"), 1500), make([]byte, 100)...)
		for round := range 6 {
			f := s.log(m, 5)
			s.write(f, 0, 100, 1500)
			s.must(f.Sync(s.Context()))
			s.write(f, 'u', 300_000, 1600)
			time.Sleep(200 * time.Millisecond) // sent, and not committed
			for _, server := range s.c.chunks {
				s.writeBackFooters(server, "/")
			}
			m = s.cutSite(false)
			data, err := m.client.OS(s.Context()).ReadFile("log")
			s.must(err)
			if rest, ok := bytes.CutPrefix(data, synced); !ok || len(bytes.Trim(rest, "u")) > 0 {
				s.Errorf("round %d: %d bytes with %d zeros, of which 100 were written", round, len(data), bytes.Count(data, []byte{0}))
			}
			s.must(m.client.OS(s.Context()).Remove("log"))
			s.must(s.c.healed(m, true))
		}
	})
}

// writeBackFooters brings the footers of large replicas to the disk ahead of their data.
func (s *scene) writeBackFooters(m *machine, dir string) {
	entries, err := m.disk.ReadDir(dir)
	s.must(err)
	for _, e := range entries {
		if name := path.Join(dir, e.Name()); e.IsDir() {
			s.writeBackFooters(m, name)
		} else if strings.HasPrefix(e.Name(), "chunk-") {
			f, err := m.disk.OpenFile(name, os.O_RDWR, 0)
			s.must(err)
			footer := make([]byte, 512)
			if _, err := f.ReadAt(footer, chunkSize); err == nil { // else a power cut has emptied it
				s.must(f.WriteSynced(footer, chunkSize))
			}
			s.must(f.Close())
		}
	}
}

// G1: the same holds for appends that a surviving mount commits only after the power cut.
func TestLateCommitAddsNoZeros(t *testing.T) {
	for what, then := range map[string]func(s *scene, f *client.File, end int64) (syncErr error){
		"idle":  nil,
		"fsync": func(s *scene, f *client.File, _ int64) error { return f.Sync(s.Context()) },
		"write and fsync": func(s *scene, f *client.File, end int64) error {
			s.write(f, 'u', 100, end)
			return f.Sync(s.Context())
		},
	} {
		for _, appends := range []int{0, 5} {
			t.Run(fmt.Sprint(what, " after ", appends), func(t *testing.T) {
				stage(t, func(s *scene) {
					for range 2 {
						f, synced := s.log(s.mount(), appends), 1000+100*appends
						s.write(f, 'u', 300_000, int64(synced))
						time.Sleep(200 * time.Millisecond) // sent, and not committed
						s.cutChunkservers(false)
						if then != nil && then(s, f, int64(synced)+300_000) == nil {
							s.Error("a sync has succeeded for data that may be gone")
						}
						time.Sleep(away)
						other := s.mount().client.OS(s.Context())
						data, err := other.ReadFile("log")
						if s.must(err); len(data) < synced || bytes.IndexByte(data, 0) >= 0 {
							s.Errorf("%d bytes with %d zeros; %d were synced", len(data), bytes.Count(data, []byte{0}), synced)
						}
						s.must(other.Remove("log"))
					}
				})
			})
		}
	}
}
