package state

import (
	"bytes"
	"fmt"
	"reflect"
	"testing"

	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
)

// One member applies every command. The other loads a checkpoint now and then.
func TestMembersAgreeAcrossCheckpoints(t *testing.T) {
	testsize.Long(t)
	for seed := range uint64(2) {
		m := newModel(t, seed)
		m.f.ok(&RaiseFeatureLevel{Level: 4})
		replayed, loaded := m.f.State, reload(t, m.f.State)
		var sessions []proto.SessionID
		both := func(c Command) Result {
			t.Helper()
			want, got := replayed.Apply(0, c), loaded.Apply(0, c)
			if !reflect.DeepEqual(want, got) {
				t.Fatalf("%T: %+v, and after a load %+v", c, want, got)
			}
			return want
		}
		for round := range 40 {
			for range 100 {
				m.step()
				loaded.Apply(0, m.log[len(m.log)-1])
			}
			sessions = append(sessions, both(&OpenSession{Client: fmt.Sprint(round)}).Session)
			for i, id := range sessions {
				both(&SetAttr{Header: Header{Origin: Origin{id, uint32(round % 7), uint64(round + 1)}}, Inode: 1 << 40})
				both(&SetSilence{[]Silence{{id, uint32(round * i % 3)}}})
			}
			both(&EndSession{Session: sessions[m.r.IntN(len(sessions))]})
			if !bytes.Equal(checkpointOf(t, replayed), checkpointOf(t, loaded)) {
				t.Fatalf("seed %d, round %d: the checkpoints differ", seed, round)
			}
			if replayed.arenas.units() != loaded.arenas.units() {
				t.Fatalf("seed %d, round %d: %d units, and after a load %d", seed, round, replayed.arenas.units(), loaded.arenas.units())
			}
			if round%3 == 0 {
				loaded = reload(t, loaded)
			}
		}
	}
}

func TestRoomDoesNotDependOnFragmentation(t *testing.T) {
	testsize.Long(t)
	testsize.Exhaustive(t)
	f := newFixture(t)
	f.ok(&RaiseFeatureLevel{Level: 4})
	create := func(i int) Command { return &Make{Parent: top, Name: fmt.Appendf(nil, "%0200d", i)} }
	for i := range 5000 {
		f.ok(create(i))
	}
	for i := range 5000 {
		if i%50 != 0 {
			f.ok(&Unlink{Parent: top, Name: create(i).(*Make).Name})
		}
	}
	loaded := reload(t, f.State)
	f.limits.pages, loaded.limits.pages = f.arenas.pages(), f.arenas.pages()
	for i := 5000; ; i++ {
		fragmented, compact := f.Apply(0, create(i)).Kind, loaded.Apply(0, create(i)).Kind
		if fragmented != compact || i == 5000 && compact != proto.OK {
			t.Fatalf("file %d: %v, and after a load %v", i, fragmented, compact)
		}
		if compact == proto.NoSpace {
			return
		}
	}
}
