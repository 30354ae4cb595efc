package meta

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto/pb"
)

// slowSyncs makes every sync of a disk take a time, which can be changed.
func slowSyncs(fsys disk.FS, by time.Duration) *atomic.Int64 {
	delay := new(atomic.Int64)
	delay.Store(int64(by))
	fsys.(*disk.Mem).SetHook(func(op disk.Op, _ string) error {
		if op == disk.OpSync || op == disk.OpSyncDir {
			time.Sleep(time.Duration(delay.Load()))
		}
		return nil
	})
	return delay
}

// serving waits for a master that takes calls.
func (g *masters) serving(limit time.Duration) (string, *term) {
	g.t.Helper()
	for end := time.Now().Add(limit); ; time.Sleep(50 * time.Millisecond) {
		for address, m := range g.running {
			if t, _ := m.currentTerm(); t != nil && m.leads() {
				return address, t
			}
		}
		if time.Now().After(end) {
			g.t.Fatalf("no master serves after %v", limit)
		}
	}
}

// keepChanging logs records for a time, at whichever master serves, and counts the changes of term.
func (g *masters) keepChanging(lasts time.Duration) (terms int) {
	g.t.Helper()
	_, last := g.serving(0)
	for end := time.Now().Add(lasts); time.Now().Before(end); time.Sleep(200 * time.Millisecond) {
		_, t := g.serving(time.Minute)
		if t != last {
			last, terms = t, terms+1
		}
		_, _ = t.store.Propose(&state.OpenSession{Client: "load"}) // it may be deposed meanwhile
	}
	return terms
}

func (g *masters) slowOnes(asked string) (slow string) {
	list, _ := g.running[asked].List(g.t.Context(), nil)
	for _, m := range list.Masters {
		if m.SlowSyncMs != 0 || m.Fault != "" {
			slow += fmt.Sprintf("%s=%d%s ", m.Address, m.SlowSyncMs, m.Fault)
		}
	}
	return slow
}

func TestGroupServesOnSlowDisks(t *testing.T) {
	for _, sync := range []time.Duration{600 * time.Millisecond, 1500 * time.Millisecond, 4 * time.Second} {
		withMasters(t, 3, func(g *masters) {
			disks := map[string]disk.FS{"m2:1": g.stop("m2:1"), "m3:1": g.stop("m3:1"), "m1:1": g.stop("m1:1")}
			for address, fsys := range disks {
				slowSyncs(fsys, sync)
				g.start(Config{Advertise: address, FS: fsys})
			}
			leader, _ := g.serving(30 * sync)
			if terms := g.keepChanging(30 * sync); terms > 0 {
				t.Errorf("with syncs of %v the leader changed %d times", sync, terms)
			}
			next := map[bool]string{true: "m2:1", false: "m1:1"}[leader == "m1:1"]
			_, _ = g.running[next].Transfer(g.t.Context(), &pb.TransferLeaderRequest{Address: next})
			time.Sleep(time.Second)
			if leader, _ = g.serving(15 * sync); leader != next {
				t.Errorf("with syncs of %v %s leads, want %s", sync, leader, next)
			}
		})
	}
}

func TestDisksThatSlowDownTogetherKeepALeader(t *testing.T) {
	withMasters(t, 3, func(g *masters) {
		for i, address := range []string{"m2:1", "m3:1", "m1:1"} {
			slowSyncs(g.running[address].cfg.FS, 2*time.Second+time.Duration(i)*100*time.Millisecond)
		}
		g.keepChanging(time.Minute)
		if terms := g.keepChanging(time.Minute); terms > 0 {
			t.Errorf("the leader still changes, %d times a minute", terms)
		}
	})
}

func TestSlowMasterIsNamedUntilItRecovers(t *testing.T) {
	for count, handovers := range map[int]int{1: 0, 3: 1} {
		withMasters(t, count, func(g *masters) {
			delay := slowSyncs(g.running["m1:1"].cfg.FS, 700*time.Millisecond)
			if terms := g.keepChanging(20 * time.Second); terms != handovers {
				t.Errorf("the leader of %d changed %d times", count, terms)
			}
			leader, _ := g.serving(0)
			if slow := g.slowOnes(leader); slow != "m1:1=700 " || (leader == "m1:1") != (count == 1) {
				t.Errorf("%s leads %d, and the slow ones are %q", leader, count, slow)
			}
			delay.Store(0)
			if time.Sleep(15 * time.Second); g.slowOnes(leader) != "" {
				t.Errorf("an idle log does not notice the recovery: %s", g.slowOnes(leader))
			}
		})
	}
}
