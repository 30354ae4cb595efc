package sim

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
)

// create makes a file of n equal bytes, and leaves it open.
func (s *scene) create(m *mount, name string, b byte, n int) *client.File {
	s.Helper()
	f, err := m.client.CreateInode(s.Context(), root, proto.RootInode, name, 0o666, unix.O_RDWR)
	s.must(err)
	s.write(f, b, n, 0)
	return f
}

func (s *scene) rename(m *mount, from, to string) {
	s.Helper()
	_, err := m.client.Rename(s.Context(), root, proto.RootInode, from, proto.RootInode, to, 0)
	s.must(err)
}

// cutChunkservers cuts their power. With wipe, no replica is left on any disk but the spared ones.
func (s *scene) cutChunkservers(wipe bool, spared ...string) {
	for _, m := range s.c.chunks {
		m.lose(s.c.random.Uint64())
	}
	for _, m := range s.c.chunks {
		if wipe {
			s.removeReplicas(m, spared...)
		}
		m.power(rand.New(rand.NewPCG(s.c.random.Uint64(), 0)))
	}
}

// cutSite cuts the power of everything once the master's log is synced, and returns a new mount.
func (s *scene) cutSite(wipe bool, spared ...string) *mount {
	time.Sleep(time.Second)
	for _, m := range s.c.mounts {
		m.lose(s.c)
	}
	s.c.losePower([]*machine{s.c.master}, time.Millisecond)
	s.cutChunkservers(wipe, spared...)
	return s.mount()
}

// wantWholeOr is wantNamed for a file whose unsynced data may all have reached the disks.
func (s *scene) wantWholeOr(m *mount, name string, size uint64, whole, want string) {
	s.Helper()
	attr, err := m.client.Stat(s.Context(), name)
	if s.must(err); attr.Size == size {
		want = whole
	}
	s.wantNamed(m, name, want)
}

func (s *scene) wantNamed(m *mount, name, want string) {
	s.Helper()
	attr, err := m.client.Stat(s.Context(), name)
	s.must(err)
	if want == "" {
		if attr.Size != 0 {
			s.Errorf("%s has %d bytes, want none", name, attr.Size)
		}
		return
	}
	s.want(s.open(m, attr.Inode), want)
}

func TestRenameWaitsForItsData(t *testing.T) {
	for what, replace := range map[string]func(s *scene, m *mount){
		"closed": func(s *scene, m *mount) {
			s.must(s.create(m, "new", 'n', 9000).Close())
			s.rename(m, "new", "f")
		},
		"still open": func(s *scene, m *mount) {
			s.create(m, "new", 'n', 9000)
			s.rename(m, "new", "f")
		},
		"overwritten": func(s *scene, m *mount) {
			f := s.create(m, "new", 'x', 9000)
			s.must(f.Sync(s.Context()))
			s.write(f, 'n', 9000, 0)
			s.must(f.Close())
			s.rename(m, "new", "f")
		},
		"by another mount": func(s *scene, m *mount) {
			s.create(m, "new", 'n', 9000)
			s.rename(s.mount(), "new", "f")
		},
		"exchanged": func(s *scene, m *mount) {
			s.create(m, "new", 'n', 9000)
			_, err := m.client.Rename(s.Context(), root, proto.RootInode, "f", proto.RootInode, "new", unix.RENAME_EXCHANGE)
			s.must(err)
		},
		"linked": func(s *scene, m *mount) {
			f := s.create(m, "new", 'n', 9000)
			s.must(m.client.Unlink(s.Context(), root, proto.RootInode, "f"))
			_, err := m.client.Link(s.Context(), root, f.Inode(), proto.RootInode, "f")
			s.must(err)
		},
	} {
		t.Run(what, func(t *testing.T) {
			stage(t, func(s *scene) {
				m := s.mount()
				old := s.create(m, "f", 'o', 5000)
				s.must(errors.Join(old.Sync(s.Context()), old.Close()))
				replace(s, m)
				after := s.cutSite(false)
				s.wantNamed(after, "f", "9000n")
				s.must(s.c.healed(after, true))
			})
		})
	}
}

// The master and the mount survive. The rename comes before or after the master has discarded the data.
func TestRenameOfLostDataFails(t *testing.T) {
	for _, delay := range []time.Duration{0, away} {
		for _, closed := range []bool{true, false} {
			t.Run(fmt.Sprint(delay, ",closed=", closed), func(t *testing.T) {
				stage(t, func(s *scene) {
					m := s.mount()
					old := s.create(m, "f", 'o', 5000)
					s.must(errors.Join(old.Sync(s.Context()), old.Close()))
					time.Sleep(20 * time.Second)
					f := s.create(m, "new", 'n', 200_000)
					if s.must(f.Flush(s.Context())); closed {
						s.must(f.Close())
					}
					s.cutChunkservers(false)
					time.Sleep(delay)
					_, err := m.client.Rename(s.Context(), root, proto.RootInode, "new", proto.RootInode, "f", 0)
					if err == nil && m.client.SyncDir(s.Context(), proto.RootInode) == nil {
						s.wantNamed(s.mount(), "f", "200000n")
						return
					}
					s.wantNamed(s.mount(), "f", "5000o")
				})
			})
		}
	}
}

// The file has one replica, whose chunkserver is away for longer than any timeout.
func TestRenameOutlastsAnOutage(t *testing.T) {
	for what, meanwhile := range map[string]func(s *scene, m *mount, dir proto.InodeID){
		"nothing else happens": func(*scene, *mount, proto.InodeID) {},
		"another mount looks": func(s *scene, _ *mount, dir proto.InodeID) {
			other := s.mount()
			for range 2 { // each waits for the I/O timeout
				if _, err := other.client.Lookup(s.Context(), root, dir, "new"); err == nil {
					s.Error("it finds the old name")
				}
			}
		},
		"the client closes": func(_ *scene, m *mount, _ proto.InodeID) { _ = m.close() },
	} {
		t.Run(what, func(t *testing.T) {
			stage(t, func(s *scene) {
				m := s.mount()
				_, err := m.client.SetPolicy(s.Context(), "/", &proto.Policy{Replicas: 1, MinReplicas: 1}, false)
				s.must(err)
				dir := s.ownDirectory(m)
				f := s.newFile(m, dir, "new")
				s.write(f, 'n', 9000, 0)
				s.must(f.Close())
				holders := s.holders()
				for _, holder := range holders {
					holder.kill()
				}
				_, err = m.client.Rename(s.Context(), root, dir, "new", dir, "f", 0)
				s.must(err)
				meanwhile(s, m, dir)
				time.Sleep(5 * time.Minute)
				for _, holder := range holders {
					holder.start()
				}
				time.Sleep(10 * time.Second)
				_, err = s.mount().client.Lookup(s.Context(), root, dir, "f")
				s.must(err)
				if expired := s.events("has lost session"); expired > 0 {
					s.Errorf("%d sessions have expired", expired)
				}
			})
		})
	}
}

func TestUnsyncedDataIsDiscardedAfterAPowerCut(t *testing.T) {
	for _, wipe := range []bool{false, true} {
		t.Run(fmt.Sprint("wipe=", wipe), func(t *testing.T) {
			stage(t, func(s *scene) {
				m := s.mount()
				s.must(s.create(m, "small", 'a', 100).Close())
				s.must(s.create(m, "large", 'a', 2*chunkSize+5).Close())
				sparse := s.create(m, "sparse", 'a', 0)
				s.truncate(m, sparse, 9000)
				s.must(sparse.Sync(s.Context()))
				s.write(sparse, 'a', 100, 0)
				s.must(sparse.Close())
				after := s.cutSite(wipe)
				s.wantWholeOr(after, "small", 100, "100a", "") // before health has seen the files
				s.wantWholeOr(after, "large", 2*chunkSize+5, fmt.Sprint(2*chunkSize+5, "a"), "")
				if wipe {
					s.wantNamed(after, "sparse", "9000.")
				}
				s.must(s.c.healed(after, true))
			})
		})
	}
}

// Each way of syncing must reach the master: the data survives a cut, and if the disks lose it all
// the same, that is an error and not an empty file.
func TestSyncedDataIsNeverTakenForUnsynced(t *testing.T) {
	for what, sync := range map[string]func(s *scene, m *mount, f *client.File){
		"fsync": func(s *scene, _ *mount, f *client.File) { s.must(f.Sync(s.Context())) },
		"fdatasync after a commit": func(s *scene, _ *mount, f *client.File) {
			s.must(errors.Join(f.Flush(s.Context()), f.SyncData(s.Context())))
		},
		"fsync after a close": func(s *scene, m *mount, f *client.File) {
			s.must(f.Close())
			s.must(s.open(m, f.Inode()).Sync(s.Context()))
		},
		"fsync by another mount": func(s *scene, _ *mount, f *client.File) {
			s.must(f.Close())
			s.must(s.open(s.mount(), f.Inode()).Sync(s.Context()))
		},
		"sync of the mount": func(s *scene, m *mount, f *client.File) { s.must(errors.Join(f.Close(), m.client.Sync(s.Context()))) },
		"rename": func(s *scene, m *mount, _ *client.File) {
			s.rename(m, "f", "g")
			s.rename(m, "g", "f")
		},
		"idle": func(s *scene, _ *mount, f *client.File) {
			s.must(f.Close())
			time.Sleep(10 * time.Second)
		},
	} {
		for _, wipe := range []bool{false, true} {
			t.Run(fmt.Sprint(what, ",wipe=", wipe), func(t *testing.T) {
				stage(t, func(s *scene) {
					m := s.mount()
					f := s.create(m, "f", 'a', 9000)
					sync(s, m, f)
					after := s.cutSite(wipe)
					if time.Sleep(away); !wipe {
						s.wantNamed(after, "f", "9000a")
						return
					}
					if n, err := s.open(after, f.Inode()).ReadAt(make([]byte, 9000), 0); err == nil || errors.Is(err, io.EOF) {
						s.Errorf("read %d bytes of lost data: %v", n, err)
					}
				})
			})
		}
	}
}

// The last commit is the periodic one, and the syncs before it have bypassed the master.
func TestLogEndsAtItsLastSync(t *testing.T) {
	stage(t, func(s *scene) {
		m := s.mount()
		f := s.log(m, 5)
		s.write(f, 'u', 9000, 1500)
		s.must(f.Flush(s.Context()))
		s.wantWholeOr(s.cutSite(false), "log", 10500, "1500a 9000u", "1500a")
	})
}

// No operation that follows unsynced appends may make the master take them for synced.
func TestLogNeverEndsInZeros(t *testing.T) {
	const size = 2*chunkSize + 1000
	for what, then := range map[string]func(s *scene, m *mount, f *client.File){
		"reflinked": func(s *scene, m *mount, f *client.File) { s.reflink(f, s.create(m, "copy", 0, 0)) },
		"reflinked and appended to": func(s *scene, m *mount, f *client.File) {
			s.reflink(f, s.create(m, "copy", 0, 0))
			s.write(f, 'u', 100, size)
			s.must(f.Flush(s.Context()))
		},
		"reflinked over synced data": func(s *scene, m *mount, f *client.File) {
			to := s.create(m, "copy", 'o', 5000)
			s.must(to.Sync(s.Context()))
			s.reflink(f, to)
		},
		"extended":     func(s *scene, m *mount, f *client.File) { s.truncate(m, f, 3*chunkSize) },
		"preallocated": func(s *scene, _ *mount, f *client.File) { s.must(f.Allocate(s.Context(), 3*chunkSize, 100, true)) },
	} {
		t.Run(what, func(t *testing.T) {
			stage(t, func(s *scene) {
				m := s.mount()
				f := s.log(m, 0)
				s.write(f, 'u', size-1000, 1000)
				s.must(f.Flush(s.Context()))
				then(s, m, f)
				after := s.cutSite(false)
				for _, name := range []string{"log", "copy"} {
					data, err := after.client.OS(s.Context()).ReadFile(name)
					if name == "log" && len(data) < 1000 || err != nil && !errors.Is(err, fs.ErrNotExist) {
						s.Errorf("%s has %d bytes: %v", name, len(data), err)
					}
					if at := bytes.IndexByte(data, 0); at >= 0 && at < size {
						s.Errorf("%s has a zero at %d of %d bytes", name, at, len(data))
					}
				}
				s.must(s.c.healed(after, true))
			})
		})
	}
}

func (s *scene) reflink(from, to *client.File) {
	s.Helper()
	_, err := from.CopyRange(s.Context(), to, 0, 0, int64(from.Attr().Size))
	s.must(err)
}

// A mount that has survived its chunkservers' power cut must learn of the loss (G1).
func TestSyncFailsForDiscardedData(t *testing.T) {
	for _, wipe := range []bool{false, true} {
		t.Run(fmt.Sprint("wipe=", wipe), func(t *testing.T) {
			stage(t, func(s *scene) {
				m := s.mount()
				open := s.create(m, "open", 'a', 9000)
				s.must(errors.Join(open.Flush(s.Context()), s.create(m, "closed", 'a', 9000).Close()))
				s.cutChunkservers(wipe)
				time.Sleep(away)
				s.must(s.c.healed(s.mount(), true))
				s.wantWholeOr(m, "closed", 9000, "9000a", "")
				if open.Sync(s.Context()) == nil || m.client.Sync(s.Context()) == nil {
					s.Error("a sync has succeeded for data that is gone")
				}
			})
		})
	}
}

// removeReplicas durably deletes the chunk files of a machine that is down.
func (s *scene) removeReplicas(m *machine, spared ...string) {
	s.Helper()
	var walk func(dir string)
	walk = func(dir string) {
		entries, err := m.disk.ReadDir(dir)
		s.must(err)
		for _, e := range entries {
			if path := strings.TrimSuffix(dir, "/") + "/" + e.Name(); e.IsDir() {
				walk(path)
			} else if strings.HasPrefix(e.Name(), "chunk-") && !slices.Contains(spared, e.Name()) {
				s.must(errors.Join(m.disk.Remove(path), m.disk.SyncDir(dir)))
			}
		}
	}
	walk("/")
}
