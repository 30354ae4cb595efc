package sim

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"testing"
	"time"

	"github.com/distrifs/distrifs/proto/pb"
)

const payload = 20 << 10

// writeFiles writes and syncs files, new ones or again, and returns the longest time for one.
func (s *scene) writeFiles(m *mount, prefix string, count int) (longest time.Duration) {
	s.Helper()
	for i := range count {
		began := time.Now()
		f, err := m.client.Create(s.Context(), fmt.Sprint(prefix, i))
		s.must(err)
		s.write(f, 'a', payload, 0)
		s.must(f.Sync(s.Context()))
		s.must(f.Close())
		longest = max(longest, time.Since(began))
	}
	return longest
}

// useFiles overwrites files in place, or reads them, and returns the longest time for one.
func (s *scene) useFiles(m *mount, prefix string, count int, write bool) (longest time.Duration) {
	s.Helper()
	for i := range count {
		began := time.Now()
		f, err := m.client.OpenFile(s.Context(), fmt.Sprint(prefix, i), 2, 0)
		s.must(err)
		if write {
			s.write(f, 'a', payload, 0)
			s.must(f.Sync(s.Context()))
		} else if data, err := io.ReadAll(f); err != nil || !bytes.Equal(data, bytes.Repeat([]byte{'a'}, payload)) {
			s.Errorf("read %d bytes: %v", len(data), err)
		}
		s.must(f.Close())
		longest = max(longest, time.Since(began))
	}
	return longest
}

func (s *scene) unreachable(m *mount) (addresses []string) {
	s.Helper()
	status, err := m.client.Status(s.Context())
	s.must(err)
	for _, n := range slices.DeleteFunc(status.Nodes, func(n *pb.NodeStatus) bool { return !n.Unreachable }) {
		addresses = append(addresses, n.Address)
	}
	return addresses
}

const prompt = 250 * time.Millisecond // no timeout is that short

// An idle cluster finds it. From then on it delays nobody, and it is used again once it works.
func TestHalfDeadChunkserverIsNamedAndAvoided(t *testing.T) {
	for name, harm := range map[string]func(n *network, self, peers []string) (mend func()){
		"large packets lost on the way in":  func(n *network, self, peers []string) func() { return n.dropLarge(oneWay(peers, self)...) },
		"large packets lost on the way out": func(n *network, self, peers []string) func() { return n.dropLarge(oneWay(self, peers)...) },
		"only the master gets through":      func(n *network, self, peers []string) func() { return n.cut(bothWays(self, peers)...) },
	} {
		t.Run(name, func(t *testing.T) {
			stage(t, func(s *scene) {
				writer, reader := s.mount(), s.mount()
				s.writeFiles(writer, "/old", 5)
				mend := harm(s.c.network, []string{"chunk2"}, s.c.dataPeers("chunk2"))
				for began := time.Now(); len(s.unreachable(writer)) == 0 && time.Since(began) < 40*time.Second; {
					time.Sleep(time.Second)
				}
				if got := s.unreachable(writer); !slices.Equal(got, []string{address("chunk2")}) {
					s.Fatalf("unreachable: %v", got)
				}
				read, overwrite := s.useFiles(reader, "/old", 5, false), s.useFiles(reader, "/old", 5, true)
				if create := s.writeFiles(reader, "/new", 10); max(read, overwrite, create) > prompt {
					s.Errorf("a read took %v, an overwrite %v and a new file %v", read, overwrite, create)
				}
				mend()
				s.must(s.c.healed(writer, false))
			})
		})
	}
}

// A client with a faulty network blames every chunkserver in turn, and condemns none (L4).
func TestFaultyClientCondemnsNobody(t *testing.T) {
	stage(t, func(s *scene) {
		m := s.mount()
		time.AfterFunc(25*time.Second, s.c.network.dropLarge(oneWay([]string{m.process.host}, machineNames(s.c.chunks))...))
		var named []string
		checked := make(chan struct{})
		time.AfterFunc(24*time.Second, func() { defer close(checked); named = s.unreachable(s.c.mounts[0]) })
		took := s.writeFiles(m, "/f", 1)
		if <-checked; took < 25*time.Second || len(named) > 0 {
			s.Errorf("the write took %v, and %v were unreachable", took, named)
		}
	})
}

// No probe shows that, but the other chunkservers can pass the client's writes on.
func TestChunkserverThatOnlyAClientMisses(t *testing.T) {
	stage(t, func(s *scene) {
		m := s.mount()
		defer s.c.network.cut(bothWays([]string{m.process.host}, []string{"chunk2"})...)()
		first := s.writeFiles(m, "/first", 100)
		if later := s.writeFiles(m, "/later", 20); first < prompt || later > prompt || len(s.unreachable(m)) > 0 {
			s.Errorf("a file took %v at first and %v later; unreachable: %v", first, later, s.unreachable(m))
		}
	})
}

// A member that cannot send large packets blames its successor, and then each target of a copy (L4).
func TestFaultyAccuserDoesNotKeepTheChunk(t *testing.T) {
	for _, victim := range layouts[0] { // each position in the chain
		t.Run(victim, func(t *testing.T) {
			stage(t, func(s *scene) {
				m := s.mount()
				f, err := m.client.Create(s.Context(), "/f")
				s.must(err)
				s.write(f, 'a', payload, 0)
				s.must(f.Sync(s.Context()))
				time.Sleep(7 * time.Second) // past the first routine probes
				defer s.c.network.dropLarge(oneWay([]string{victim}, s.c.dataPeers(victim))...)()
				began := time.Now()
				s.write(f, 'b', payload, payload)
				if s.must(f.Sync(s.Context())); time.Since(began) > 20*time.Second {
					s.Errorf("the sync took %v", time.Since(began))
				}
				s.want(s.open(s.mount(), f.Inode()), fmt.Sprintf("%da %[1]db", payload))
				s.writeFiles(m, "/new", 10)
			})
		})
	}
}

// The last member of a chain is synced before the others are dropped. If it loses power before
// anybody has copied from it, nothing is lost, and no writer may be told otherwise.
func TestSoleSourceSurvivesAPowerCut(t *testing.T) {
	stage(t, func(s *scene) {
		m := s.mount()
		f := s.create(m, "f", 'a', payload)
		s.must(f.Sync(s.Context()))
		s.write(f, 'b', payload, 0)
		s.must(f.Flush(s.Context()))
		holders := s.holders()
		last := holders[0]
		mend := s.c.network.dropLarge(oneWay([]string{last.name}, s.c.dataPeers(last.name))...)
		for _, other := range holders[1:] {
			other.kill()
		}
		// Their streams must have broken, or the master would first probe last, and find its link faulty.
		time.Sleep(50 * time.Millisecond)
		s.write(f, 'c', payload, payload)
		synced := make(chan error)
		go func() { synced <- f.Sync(s.Context()) }()
		time.Sleep(time.Second) // the first copy is stalled
		last.lose(1)
		time.Sleep(5 * time.Second) // until it has timed out
		mend()
		last.power(fork(s.c.random))
		s.must(<-synced)
		s.want(s.open(s.mount(), f.Inode()), fmt.Sprintf("%db %[1]dc", payload))
	})
}
