package gc

import (
	"testing"
	"testing/synctest"
)

func TestSpareExcludesRounds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &Reaper{}
		_, end := r.spared.beginRound()
		spared := make(chan func(), 1)
		go func() {
			release, _ := r.Spare(t.Context(), 7)
			spared <- release
		}()
		if synctest.Wait(); len(spared) > 0 {
			t.Fatal("Spare did not wait for the round")
		}
		end()
		release := <-spared
		passed, end := r.spared.beginRound()
		release()
		end()
		if later, _ := r.spared.beginRound(); passed[7] == 0 || len(later) > 0 {
			t.Errorf("a round during the restore passes over %v, and the next over %v", passed, later)
		}
	})
}
