package sim

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
)

// used returns the space that the chunkservers' chunk files take.
func (s *scene) used() (bytes int64) {
	for _, m := range s.c.chunks {
		fs := m.copyDisk(0) // of what is synced
		_, before, err := fs.Usage("/disk")
		s.must(err)
		for _, name := range chunkFiles(fs, "/disk") {
			s.must(fs.Remove(name))
		}
		_, after, err := fs.Usage("/disk")
		s.must(err)
		bytes += int64(after - before)
	}
	return bytes
}

// wantUse waits for the trimmer, and compares what the disks hold. A replica or shard takes two
// more blocks than its data.
func (s *scene) wantUse(what string, data, files int64) {
	s.Helper()
	time.Sleep(5 * trimTime)
	if got, want := s.used(), data+files*2*proto.BlockSize; got != want {
		s.Errorf("%s: the chunkservers hold %d bytes, want %d", what, got, want)
	}
}

// closedFile makes a file of n bytes 'a'.
func (s *scene) closedFile(m *mount, name string, n int) *client.File {
	f := s.newFile(m, proto.RootInode, name)
	s.write(f, 'a', n, 0)
	s.must(cmp.Or(f.Sync(s.Context()), f.Close()))
	return f
}

func TestTailsAreFreed(t *testing.T) {
	testsize.Long(t)
	const long, block = chunkSize - 100<<10, proto.BlockSize
	snapshotted := func(s *scene, m *mount) *client.File {
		f := s.closedFile(m, "f", long)
		s.snapshot("s")
		s.truncate(s.mount(), f, 1) // which knows that the chunk is shared
		s.wantUse("with a snapshot", replicas*long, replicas)
		s.wantOnEveryReplica("/.snapshots/s/f", fmt.Sprint(long, "a"))
		return f
	}
	for name, leave := range map[string]func(s *scene, m *mount){
		"without leases": func(s *scene, m *mount) { s.truncate(s.unleased(), s.closedFile(m, "f", long), 1) },
		"across a restart of the master": func(s *scene, m *mount) {
			s.truncate(m, s.closedFile(m, "f", 200<<10), 1)
			s.crashMaster()
		},
		"after the last snapshot": func(s *scene, m *mount) {
			snapshotted(s, m)
			s.must(m.client.DeleteSnapshot(s.Context(), "/", "s"))
		},
		"of a clone": func(s *scene, m *mount) {
			f := s.open(m, snapshotted(s, m).Inode())
			s.write(f, 'a', 1, 0)
			s.must(f.Close())
			s.wantUse("with a snapshot and a clone", replicas*(long+block), 2*replicas)
			s.must(m.client.DeleteSnapshot(s.Context(), "/", "s"))
		},
		"after the last reflink": func(s *scene, m *mount) {
			from, to := s.open(m, s.closedFile(m, "f", long).Inode()), s.newFile(m, proto.RootInode, "copy")
			s.must(cmp.Or(second(from.CopyRange(s.Context(), to, 0, 0, long)), from.Close(), to.Close()))
			s.truncate(m, from, 1)
			s.wantUse("with a reflink", replicas*long, replicas)
			s.wantAt("/copy", fmt.Sprint(long, "a"))
			s.must(m.client.OS(s.Context()).Remove("/copy"))
		},
		"in the trash": func(s *scene, m *mount) {
			s.must(second(m.client.SetTrash(s.Context(), "/", time.Hour, 0)))
			s.truncate(m, s.closedFile(m, "f", 200<<10), 1)
			s.must(m.client.OS(s.Context()).Remove("/f"))
			s.wantUse("in the trash", replicas*block, replicas)
			s.must(second(m.client.RestoreTrash(s.Context(), "/f", client.RestoreOptions{})))
		},
		"of a reservation that a snapshot had": func(s *scene, m *mount) {
			f := s.open(m, s.closedFile(m, "f", 1).Inode())
			s.must(cmp.Or(f.Allocate(s.Context(), 0, long, true), f.Close()))
			s.wantUse("with a reservation", replicas*long, replicas)
			s.snapshot("s")
			s.truncate(m, f, 1)
			s.must(m.client.DeleteSnapshot(s.Context(), "/", "s"))
		},
		"of a log's zeros": func(s *scene, m *mount) {
			f := s.newFile(m, proto.RootInode, "f")
			const start = 8*block + 5000 // a compact replica gets no zeros
			s.write(f, 'a', start, 0)
			s.append(f, start, 20)
			s.must(f.Close())
			s.wantUse("of an idle log", replicas*10*block, replicas)
			s.truncate(m, f, 1)
		},
	} {
		t.Run(name, func(t *testing.T) {
			stage(t, func(s *scene) {
				m := s.mount()
				leave(s, m)
				s.wantUse("in the end", replicas*block, replicas)
				s.wantOnEveryReplica("/f", "1a")
				s.must(s.c.compareReplicas())
			})
		})
	}
}

func TestTailOfACodedChunkIsFreed(t *testing.T) {
	stage(t, func(s *scene) {
		m := s.mount()
		f := s.closedFile(m, "f", chunkSize)
		s.must(second(m.client.SetPolicy(s.Context(), "/f", &proto.Policy{Replicas: 3, MinReplicas: 2, Data: 2, Parity: 1, After: time.Second}, false)))
		s.wantUse("coded", chunkSize*3/2+3*proto.BlockSize, 3) // each shard has a trailer
		s.truncate(m, f, chunkSize/2)
		s.wantUse("truncated", chunkSize*3/4+3*proto.BlockSize, 3)
		s.wantAt("/f", fmt.Sprint(chunkSize/2, "a"))
		s.must(s.c.compareReplicas())
	})
}

// The replicas have the appended bytes, and the master still has the old size.
func TestUncommittedAppendsAreNoTail(t *testing.T) {
	for name, writer := range map[string]func(*scene) *mount{"with leases": (*scene).mount, "without": (*scene).unleased} {
		t.Run(name, func(t *testing.T) {
			stage(t, func(s *scene) {
				m, other := writer(s), s.mount()
				f := s.open(m, s.closedFile(m, "f", 1000).Inode())
				s.must(writeSynced(f, run{1000, 2}, 0))
				s.part(m, true)
				written := make(chan error, 1)
				go func() { written <- second(f.WriteAt(pattern(1, appended, 100_000), 1000)) }()
				time.Sleep(8 * time.Second) // until the chunkservers have synced
				stored := s.used()
				s.truncate(other, s.closedFile(other, "g", 100), 1) // which starts a pass
				time.Sleep(2 * away)
				if now := s.used(); now < stored || stored < replicas*100_000 {
					s.Errorf("the chunkservers held %d bytes, and hold %d", stored, now)
				}
				s.part(m, false)
				s.must(cmp.Or(<-written, f.Close()))
				s.must(other.expect(f.Inode(), content{{1000, 2}, {100_000, 1}}))
			})
		})
	}
}

func TestPowerLossAtEveryStepOfATrim(t *testing.T) {
	testsize.Long(t)
	for step, hit := int32(1), true; hit; step++ {
		stage(t, func(s *scene) {
			m := s.mount()
			f := s.closedFile(m, "f", 200<<10)
			s.truncate(m, f, 5000)
			victim := s.holders()[int(step)%replicas]
			hit = victim.loseAt("chunk-", step, trimTime, uint64(step))
			s.crashMaster()
			victim.power(rand.New(rand.NewPCG(uint64(step), 0)))
			s.must(s.c.healed(m, false))
			time.Sleep(away)
			s.wantUse(fmt.Sprint("step ", step), replicas*2*proto.BlockSize, replicas)
			s.wantAt("/f", "5000a")
			s.must(s.c.compareReplicas())
			if !hit && step < 4 {
				s.Errorf("a trim made only %d changes to a disk", step-1)
			}
		})
	}
}

// holders returns the chunkservers that have any chunk file.
func (s *scene) holders() (found []*machine) {
	for _, m := range s.c.chunks {
		if len(chunkFiles(m.view(nil).disk, "/disk")) > 0 {
			found = append(found, m)
		}
	}
	return found
}

func TestRestoreSparesAppendsAfterTheBackup(t *testing.T) {
	stage(t, func(s *scene) {
		d, user := newDisaster(s, 1), s.mount()
		f := s.closedFile(user, "f", 1000)
		time.Sleep(2 * time.Second)
		d.backUp(user)
		f = s.open(user, f.Inode())
		s.write(f, 'b', 49*proto.BlockSize, proto.BlockSize)
		d.must(cmp.Or(f.Sync(d.Context()), f.Close()))
		d.restore()
		d.finishRestore(0)
		s.wantUse("after the restore", replicas*50*proto.BlockSize, replicas)
		d.visit(func(m *mount) { s.truncate(m, f, 10) })
		s.wantUse("after a truncation", replicas*proto.BlockSize, replicas)
	})
}
