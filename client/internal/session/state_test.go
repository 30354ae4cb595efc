package session

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestFileTimesAcrossClockSteps(t *testing.T) {
	const year = 365 * 24 * time.Hour
	var clock clock
	now := time.Unix(1e9, 0)
	for _, step := range []struct{ master, local time.Duration }{{}, {local: year}, {master: year}, {}, {local: -year}} {
		clock.observe(now.Add(step.master), now.Add(-time.Millisecond), now.Add(time.Millisecond))
		now = now.Add(time.Second)
		if got := clock.at(now, now.Add(step.local)).Sub(now); got != step.master {
			t.Errorf("with clocks off by %+v, file times are off by %v", step, got)
		}
	}
}

func TestWelcomeIsChecked(t *testing.T) {
	good := &pb.Welcome{Session: 1, Cluster: "01234567-89ab-4def-8123-456789abcdef", ChunkSize: 1 << 20}
	if err := checkWelcome(good); err != nil {
		t.Fatal(err)
	}
	for name, spoil := range map[string]func(w *pb.Welcome){
		"no session":       func(w *pb.Welcome) { w.Session = 0 },
		"no uuid":          func(w *pb.Welcome) { w.Cluster = "x" },
		"small chunks":     func(w *pb.Welcome) { w.ChunkSize = 4096 },
		"huge chunks":      func(w *pb.Welcome) { w.ChunkSize = 1 << 40 },
		"no power of two":  func(w *pb.Welcome) { w.ChunkSize = 3 << 20 },
		"no chunks at all": func(w *pb.Welcome) { w.ChunkSize = 0 },
	} {
		w := &pb.Welcome{Session: good.Session, Cluster: good.Cluster, ChunkSize: good.ChunkSize}
		spoil(w)
		if checkWelcome(w) == nil {
			t.Errorf("%s was accepted", name)
		}
	}
}

// In any order of events, the master knows of an open once its lease is returned, and learns of
// every close.
func TestDelegatedOpensAreReportedInOrder(t *testing.T) {
	for seed := range uint64(200) {
		rnd := rand.New(rand.NewPCG(seed, 5))
		s := &Manager{}
		open, master := map[proto.InodeID]bool{}, map[proto.InodeID]bool{}
		for range 100 {
			ino := proto.InodeID(1 + rnd.IntN(3))
			switch rnd.IntN(5) {
			case 0, 1:
				s.delegated.add(ino)
				open[ino] = true
			case 2:
				s.delegated.remove(ino)
				delete(open, ino)
			case 3: // its lease is returned
				for _, r := range s.addOpens([]*pb.Returned{{Inodes: []uint64{uint64(ino)}}}) {
					for _, told := range r.OpenedHere {
						master[proto.InodeID(told)] = true
					}
					for _, told := range r.ClosedHere {
						delete(master, proto.InodeID(told))
					}
				}
				if master[ino] != open[ino] || len(s.delegated.closed) > 0 {
					t.Fatalf("seed %d: the lease went, the file is open: %v, the master knows: %v", seed, open[ino], master[ino])
				}
			case 4:
				clear(master)
				for _, told := range s.delegated.reportAll() {
					master[proto.InodeID(told)] = true
				}
				if len(master) != len(open) {
					t.Fatalf("seed %d: %v are claimed, %v are open", seed, master, open)
				}
			}
			for told := range master {
				if _, left := s.delegated.closed[told]; !open[told] && !left {
					t.Fatalf("seed %d: the master will never hear that %d is closed", seed, told)
				}
			}
		}
	}
}
