package consensus

import (
	"testing"
	"time"

	"github.com/distrifs/distrifs/proto"
)

const hiccup = 1500 * time.Millisecond

// pause stops some members for a time, and returns how many terms that has cost.
func (g *group) pause(d time.Duration, some ...*member) uint64 {
	before := g.newest
	for _, m := range some {
		m.paused = true
	}
	g.run(d)
	for _, m := range some {
		m.paused = false
	}
	g.settled()
	return g.newest - before
}

// skip lets calm time pass without its ticks.
func (g *group) skip(d time.Duration) {
	g.now = g.now.Add(d)
	g.run(2 * time.Second)
}

// flap pauses the leader until the group has learned to wait.
func (g *group) flap(d time.Duration) *member {
	g.t.Helper()
	for range flappingPauses + 2 {
		g.pause(d, g.settled())
	}
	return g.settled()
}

// kill ends a process, whose connections close, and returns how long the group had no leader.
func (g *group) kill(old *member) time.Duration {
	old.paused = true
	for _, m := range g.members {
		m.Disconnected(old.id)
	}
	_, took := g.await(old)
	g.flying, old.paused = nil, false
	g.start(old)
	return took
}

func (g *group) wantViews(elections int, timeout time.Duration) {
	g.t.Helper()
	for _, m := range g.members {
		if v := m.View(); v.Elections != elections || v.ElectionTimeout != timeout {
			g.t.Errorf("member %d knows of %d elections and waits %v, want %d and %v", m.id, v.Elections, v.ElectionTimeout, elections, timeout)
		}
	}
}

func TestPausingLeaderStaysUntilCalmReturns(t *testing.T) {
	for _, size := range []int{3, 5} {
		for _, d := range []time.Duration{hiccup, 3500 * time.Millisecond} {
			g := newGroup(t, size)
			leader := g.flap(d)
			for range 4 { // longer than the window: pauses that cause no election count too
				if g.skip(proto.ElectionWindow / 4); g.pause(d, leader) != 0 {
					t.Fatalf("a pause of %v still deposes the leader of %d", d, size)
				}
			}
			g.skip(proto.ElectionWindow)
			g.wantViews(0, usualTimeout)
			if g.pause(hiccup, leader) == 0 {
				t.Error("the group still waits")
			}
		}
	}
}

func TestLeaderLearnsToWaitForAPausingMajority(t *testing.T) {
	g := newGroup(t, 3)
	for i := range 10 {
		leader := g.settled()
		if terms := g.pause(hiccup, g.after(leader), g.after(g.after(leader))); terms != 0 && i > 2*flappingPauses {
			t.Fatalf("pause %d has deposed the leader", i+1)
		}
	}
}

func TestLongerTimeoutDelaysOnlyASilentLeadersReplacement(t *testing.T) {
	g := newGroup(t, 3)
	if took := g.kill(g.flap(3 * time.Second)); took > successorWait+2*TickEvery {
		t.Errorf("a killed leader was replaced after %v", took)
	}
	old := g.settled()
	lead := old.Leadership()
	g.isolate(old)
	if g.run(leaseTime); old.holdsLease() {
		t.Error("the lease has grown with the timeout")
	}
	if _, took := g.await(old); took < maxTimeout-leaseTime || took > maxTimeout+3*usualTimeout {
		t.Errorf("a silent leader was replaced after %v", took)
	}
	if g.run(usualTimeout); !lead.Ended() {
		t.Error("the isolated leader continues")
	}
}

func TestElectionsAreCountedUnlessAskedFor(t *testing.T) {
	g := newGroup(t, 3)
	for range 6 {
		g.settled().HandOver(0)
	}
	leader := g.settled()
	for range 6 {
		g.pause(hiccup, g.after(leader))
	}
	g.wantViews(0, usualTimeout)
	for range 6 { // no member lives to see them all, and waiting would help with none
		g.kill(g.settled())
		g.pause(2*maxTimeout, g.settled())
	}
	g.wantViews(12, usualTimeout)
}
