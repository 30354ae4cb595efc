package consensus

import (
	"fmt"
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/testsize"
)

// slowDown gives a member's syncs a duration, which it reports unless it is to be secret.
func (m *member) slowDown(by time.Duration, secret bool) {
	if m.syncTime = by; !secret {
		m.SetSync(by, false)
	}
}

// leadersDuring counts the Leaderships that begin while time passes, with a proposal every second.
func (g *group) leadersDuring(d time.Duration, each func()) (count int) {
	for range d / time.Second {
		before := g.newest
		for _, m := range g.members {
			m.propose("load")
		}
		if g.run(time.Second); g.newest != before {
			count++
		}
		each()
	}
	return count
}

func TestElectionsEndOnSlowDisks(t *testing.T) {
	testsize.Long(t)
	for _, sync := range []time.Duration{300 * time.Millisecond, 600 * time.Millisecond, 2 * time.Second} {
		for _, c := range []struct{ size, fast, down int }{{3, 0, 0}, {3, 1, 0}, {3, 1, 1}, {5, 2, 0}} {
			for _, secret := range []bool{false, true} {
				t.Run(fmt.Sprint(sync, c, secret), func(t *testing.T) {
					g := newGroup(t, c.size)
					for i, m := range g.members {
						if m.slowDown(0, secret); i >= c.fast {
							m.slowDown(sync, secret)
						}
						m.paused = i >= c.size-c.down
					}
					g.await(nil)
					if count := g.leadersDuring(20*time.Second, func() {}); count > 0 || !g.hasChosen("load") {
						t.Errorf("%d more leaders followed; a record was committed: %v", count, g.hasChosen("load"))
					}
				})
			}
		}
	}
}

func TestHandoverWaitsForASlowSuccessor(t *testing.T) {
	g := newGroup(t, 3)
	old := g.settled()
	for _, m := range g.members {
		m.slowDown(2*time.Second, false)
	}
	g.run(time.Second)
	old.propose("pending")
	if !old.HandOver(g.after(old).id) {
		t.Fatal("the handover was refused")
	}
	if next, _ := g.await(nil); next != g.after(old) || !g.hasChosen("pending") {
		t.Errorf("member %d leads", next.id)
	}
}

func TestFaultyLeaderStaysUnlessAnotherCanWin(t *testing.T) {
	for name, spoil := range map[string]func(g *group, a, b *member){
		"one is down":    func(_ *group, a, _ *member) { a.paused = true },
		"they are apart": func(g *group, a, b *member) { g.cut[[2]uint64{a.id, b.id}], g.cut[[2]uint64{b.id, a.id}] = true, true },
	} {
		g := newGroup(t, 3)
		old := g.settled()
		spoil(g, g.after(old), g.after(g.after(old)))
		g.run(5 * time.Second)
		lead := old.Leadership()
		old.hung = true
		if g.run(10 * time.Second); lead.Ended() {
			t.Errorf("%s: the leader has given up, and nobody serves reads", name)
		}
	}
}

func TestSlowLeaderHandsOverOnlyToAFasterMajority(t *testing.T) {
	for slow, want := range map[int]int{1: 1, 2: 0, 3: 0} {
		g := newGroup(t, 3)
		m := g.settled()
		for i := range 3 {
			if m.slowDown(0, false); i < slow {
				m.slowDown(700*time.Millisecond, false)
			}
			m = g.after(m)
		}
		if count := g.leadersDuring(time.Minute, func() {}); count != want {
			t.Errorf("with %d slow disks there were %d new leaders, want %d", slow, count, want)
		}
	}
}

func TestLoadThatSlowsEveryLeaderRarelyMovesIt(t *testing.T) {
	testsize.Long(t)
	g := newGroup(t, 3)
	g.settled()
	slowLeader := func() {
		for _, m := range g.members {
			m.SetSync(map[bool]time.Duration{true: time.Second}[m.tenure != nil], false)
		}
	}
	g.leadersDuring(10*time.Minute, slowLeader)
	if count := g.leadersDuring(10*time.Minute, slowLeader); count > 3 {
		t.Errorf("%d handovers in ten minutes", count)
	}
}

func TestLeadershipGoesWhereThePeersReach(t *testing.T) {
	everybody := Audience{10, 4}
	for name, c := range map[string]struct {
		leader, second, third Audience
		slowLeader, moves     bool
	}{
		"cut off from all":             {Audience{}, Audience{1, 0}, everybody, false, true},
		"from the chunkservers":        {Audience{10, 1}, Audience{10, 1}, everybody, false, true},
		"from the clients":             {Audience{0, 4}, Audience{0, 4}, everybody, false, true},
		"from a few":                   {Audience{7, 3}, everybody, everybody, false, false},
		"each from one kind":           {Audience{10, 0}, Audience{0, 4}, Audience{0, 4}, false, false},
		"slow, and the others cut off": {everybody, Audience{}, Audience{}, true, false},
	} {
		g := newGroup(t, 3)
		old := g.settled()
		want, m := old, old
		for _, a := range []Audience{c.leader, c.second, c.third} {
			m.SetAudience(a, a)
			if m.slowDown(0, false); c.moves {
				want = m
			}
			m = g.after(m)
		}
		if c.slowLeader {
			old.slowDown(time.Second, false)
		}
		count := g.leadersDuring(30*time.Second, func() {})
		if leader, _ := g.await(nil); leader != want || count > 1 {
			t.Errorf("%s: member %d leads after %d changes, want %d", name, leader.id, count, want.id)
		}
	}
}

func TestFollowerAsksToLeadOnce(t *testing.T) {
	g := newGroup(t, 3)
	old := g.settled()
	g.after(old).AskToLead()
	next, _ := g.await(old)
	if g.run(2 * time.Second); next != g.after(old) || !next.HandOver(old.id) {
		t.Fatalf("member %d leads", next.id)
	}
	if g.run(5 * time.Second); !old.holdsLease() {
		t.Error("the request was repeated")
	}
}
