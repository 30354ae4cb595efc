package watch

import (
	"testing"

	"github.com/distrifs/distrifs/meta/internal/consensus"
)

func TestPeersCountWhileTheyAreHeard(t *testing.T) {
	var table Table
	var reads uint64
	table.Add(Watcher{Reads: func() uint64 { reads++; return reads }, Chunkserver: true})
	table.Add(Watcher{Reads: func() uint64 { return 1 }})
	both, chunkserver := consensus.Audience{Clients: 1, Chunkservers: 1}, consensus.Audience{Chunkservers: 1}
	for i := range silentSamples + 1 {
		wantAll, wantSteady := both, both
		if i == 0 {
			wantSteady = consensus.Audience{}
		} else if i == silentSamples {
			wantAll, wantSteady = chunkserver, chunkserver
		}
		if all, steady := table.Sample(); all != wantAll || steady != wantSteady {
			t.Errorf("sample %d: %v and %v, want %v and %v", i, all, steady, wantAll, wantSteady)
		}
	}
}

func TestEachWitnessCountsOnce(t *testing.T) {
	var table Table
	table.Add(Watcher{Who: 1, Restored: 9})
	table.Add(Watcher{Who: 1, Restored: 9})
	table.Add(Watcher{Who: 2, Restored: 5})
	table.Add(Watcher{Who: 3, Restored: 9})()
	if early, late, none := table.RestoredAfter(4), table.RestoredAfter(5), table.RestoredAfter(9); early != 2 || late != 1 || none != 0 {
		t.Errorf("got %d, %d and %d", early, late, none)
	}
}
