package sim

import (
	"bytes"
	"errors"
	"fmt"
	"path"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/client/hooks"
	"github.com/distrifs/distrifs/proto"
)

const oldContent = "1053576o" // more than a chunk

// stageRewrite runs a scene with the synced and closed file "f".
func stageRewrite(t *testing.T, act func(s *scene, m *mount, ino proto.InodeID)) {
	stage(t, func(s *scene) {
		m := s.mount()
		f := s.create(m, "f", 'o', chunkSize+5000)
		s.must(errors.Join(f.Sync(s.Context()), f.Close()))
		act(s, m, f.Inode())
	})
}

func (s *scene) openTruncating(m *mount, ino proto.InodeID) *client.File {
	s.Helper()
	f, err := m.client.OpenInode(s.Context(), root, ino, unix.O_RDWR|unix.O_TRUNC)
	s.must(err)
	return f
}

func (s *scene) save(m *mount, b byte, n int) {
	s.Helper()
	s.must(m.client.OS(s.Context()).WriteFile("f", bytes.Repeat([]byte{b}, n), 0o666))
}

func (s *scene) replicaNames() (names []string) {
	for _, m := range s.c.chunks {
		for _, file := range chunkFiles(m.view(nil).disk, "/disk") {
			names = append(names, path.Base(file))
		}
	}
	return names
}

func TestSavedFileIsOldOrNewAfterAPowerCut(t *testing.T) {
	const size = 2*chunkSize + 9000
	for what, save := range map[string]func(s *scene, m *mount, ino proto.InodeID){
		"O_TRUNC": func(s *scene, m *mount, _ proto.InodeID) { s.save(m, 'n', size) },
		"several times": func(s *scene, m *mount, _ proto.InodeID) {
			s.save(m, 'x', 100)
			s.save(s.mount(), 'y', chunkSize+1)
			s.save(m, 'n', size)
		},
		"truncated by another mount": func(s *scene, m *mount, ino proto.InodeID) {
			f := s.open(m, ino)
			s.truncate(s.mount(), f, 0)
			s.write(f, 'n', size, 0)
			s.must(f.Close())
		},
		"truncated and extended": func(s *scene, m *mount, ino proto.InodeID) {
			f := s.open(m, ino)
			s.must(errors.Join(f.Truncate(s.Context(), 0), f.Truncate(s.Context(), size)))
			s.write(f, 'n', size, 0)
			s.must(f.Close())
		},
		"preallocated": func(s *scene, m *mount, ino proto.InodeID) {
			f := s.openTruncating(m, ino)
			s.must(f.Allocate(s.Context(), 0, size, false))
			s.write(f, 'n', size, 0)
			s.must(f.Close())
		},
		"reflinked": func(s *scene, m *mount, ino proto.InodeID) {
			source, f := s.create(m, "source", 'n', size), s.openTruncating(m, ino)
			s.must(source.Flush(s.Context()))
			s.reflink(source, f)
			s.must(f.Close())
		},
		"not written":   func(s *scene, m *mount, ino proto.InodeID) { s.openTruncating(m, ino) },
		"not committed": func(s *scene, m *mount, ino proto.InodeID) { s.write(s.openTruncating(m, ino), 'n', size, 0) },
	} {
		for _, wipe := range []bool{false, true} {
			t.Run(fmt.Sprint(what, ",wipe=", wipe), func(t *testing.T) {
				stageRewrite(t, func(s *scene, m *mount, ino proto.InodeID) {
					synced := s.replicaNames()
					save(s, m, ino)
					after := s.cutSite(wipe, synced...)
					s.wantWholeOr(after, "f", size, fmt.Sprint(size, "n"), oldContent)
					s.must(s.c.healed(after, true))
					f := s.open(after, ino)
					s.write(f, 'w', 1, 0)
					s.must(f.Sync(s.Context()))
				})
			})
		}
	}
}

func TestSavedFileSurvivesACutRightAfterItsClose(t *testing.T) {
	for _, chunkservers := range []bool{false, true} {
		t.Run(fmt.Sprint("chunkservers=", chunkservers), func(t *testing.T) {
			stageRewrite(t, func(s *scene, m *mount, ino proto.InodeID) {
				f := s.openTruncating(m, ino)
				s.write(f, 'n', 9000, 0)
				time.Sleep(time.Second)
				// Only a commit that close waits for can reach the log.
				time.AfterFunc(time.Second, s.c.master.hangDisk())
				s.must(f.Close())
				m.lose(s.c)
				s.c.losePower([]*machine{s.c.master}, time.Millisecond)
				if chunkservers {
					s.cutChunkservers(false)
				}
				s.wantWholeOr(s.mount(), "f", 9000, "9000n", oldContent)
			})
		})
	}
}

func TestSavedFileSurvivesItsMountAfterAnAsyncClose(t *testing.T) {
	stageRewrite(t, func(s *scene, m *mount, ino proto.InodeID) {
		time.Sleep(5 * time.Second) // the mount has its share of the free space
		f := s.openTruncating(m, ino)
		s.write(f, 'n', 9000, 0)
		if !hooks.Mount(m.client).StartFlush(f) {
			s.must(f.Close())
		}
		m.lose(s.c)
		time.Sleep(away)
		s.wantWholeOr(s.mount(), "f", 9000, "9000n", oldContent)
	})
}

func TestTruncationLastsIfSyncedOrFinal(t *testing.T) {
	appendLater := func(s *scene, m *mount, ino proto.InodeID) {
		f := s.open(m, ino)
		s.write(f, 'n', 9000, 0)
		s.must(f.Close())
	}
	for what, then := range map[string]func(s *scene, m *mount, f *client.File){
		"ftruncate alone": nil,
		"fsync":           func(s *scene, _ *mount, f *client.File) { s.must(f.Sync(s.Context())) },
		"fdatasync":       func(s *scene, _ *mount, f *client.File) { s.must(f.SyncData(s.Context())) },
		"fsync by another mount": func(s *scene, _ *mount, f *client.File) {
			s.must(s.open(s.mount(), f.Inode()).Sync(s.Context()))
		},
		"sync of the mount":               func(s *scene, m *mount, _ *client.File) { s.must(m.client.Sync(s.Context())) },
		"sync of the mount after a close": func(s *scene, m *mount, f *client.File) { s.must(errors.Join(f.Close(), m.client.Sync(s.Context()))) },
		"idle":                            func(*scene, *mount, *client.File) { time.Sleep(10 * time.Second) },
	} {
		t.Run(what, func(t *testing.T) {
			stageRewrite(t, func(s *scene, m *mount, ino proto.InodeID) {
				if then == nil {
					s.truncate(m, s.open(m, ino), 0)
				} else {
					then(s, m, s.openTruncating(m, ino))
					appendLater(s, m, ino)
				}
				after := s.cutSite(true)
				s.wantNamed(after, "f", "")
				time.Sleep(away)
				s.must(s.c.healed(after, true))
			})
		})
	}
}

// A mount that has survived its chunkservers' power cut must learn of the loss (G1).
func TestSyncFailsForARevertedRewrite(t *testing.T) {
	for _, leases := range []bool{true, false} {
		t.Run(fmt.Sprint("leases=", leases), func(t *testing.T) {
			stageRewrite(t, func(s *scene, m *mount, ino proto.InodeID) {
				if !leases {
					m = s.unleased()
				}
				f := s.openTruncating(m, ino)
				s.write(f, 'n', 9000, 0)
				s.must(f.Flush(s.Context()))
				s.cutChunkservers(false)
				time.Sleep(away)
				s.wantNamed(s.mount(), "f", oldContent)
				if f.Sync(s.Context()) == nil {
					s.Error("a sync has succeeded for data that is gone")
				}
			})
		})
	}
}

// Without a power cut, the file must stay as it is for the writer's return.
func TestRewriteSurvivesAnExpiry(t *testing.T) {
	stageRewrite(t, func(s *scene, m *mount, ino proto.InodeID) {
		f := s.openTruncating(m, ino)
		s.write(f, 'n', 9000, 0)
		time.Sleep(time.Second)
		s.part(m, true)
		time.Sleep(away)
		s.part(m, false)
		s.must(f.Sync(s.Context()))
		s.wantNamed(s.mount(), "f", "9000n")
	})
}

func TestOldContentGivesWayToWrites(t *testing.T) {
	stageRewrite(t, func(s *scene, m *mount, _ proto.InodeID) {
		s.save(m, 'o', 8*chunkSize)
		s.must(m.client.Sync(s.Context()))
		for _, server := range s.c.chunks {
			server.fillDisk()
		}
		time.Sleep(5 * time.Second)
		s.save(m, 'n', 2*chunkSize)
		s.wantNamed(s.mount(), "f", fmt.Sprint(2*chunkSize, "n"))
	})
}

func TestTruncatingOpenLastsOnceClosed(t *testing.T) {
	for what, appends := range map[string]bool{"nothing follows": false, "an append follows": true} {
		t.Run(what, func(t *testing.T) {
			stageRewrite(t, func(s *scene, m *mount, ino proto.InodeID) {
				synced, want := s.replicaNames(), ""
				s.must(s.openTruncating(m, ino).Close())
				if time.Sleep(time.Second); appends {
					f := s.open(m, ino)
					s.write(f, 'n', 9000, 0)
					s.must(f.Close())
					want = oldContent
				}
				s.wantNamed(s.cutSite(true, synced...), "f", want)
			})
		})
	}
}

// The host of the mount has a chunkserver too. What close has returned for must survive that (G1).
func TestClosedCopySurvivesTheLossOfItsHost(t *testing.T) {
	stageRewrite(t, func(s *scene, m *mount, ino proto.InodeID) {
		source, f := s.create(m, "source", 'n', 9000), s.openTruncating(m, ino)
		s.must(source.Sync(s.Context()))
		s.reflink(source, f)
		s.must(f.Close())
		m.lose(s.c)
		s.c.losePower(s.c.chunks[:1], time.Second)
		time.Sleep(away)
		s.wantNamed(s.mount(), "f", "9000n")
	})
}
