package meta

import (
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

func TestAllMastersMove(t *testing.T) {
	withMasters(t, 3, func(g *masters) {
		// The third misses a change of the group, and so finds the old addresses in the log later.
		third := g.stop("m3:1")
		g.start(Config{Advertise: "m4:1", Join: "m1:1"})
		time.Sleep(2 * time.Second)
		disks := map[string]disk.FS{"n3:2": third, "n4:2": g.stop("m4:1"), "n2:2": g.stop("m2:1"), "n1:2": g.stop("m1:1")}

		wantRefusal(t, g.open(Config{Advertise: "n3:2", FS: third}), proto.Invalid, "keep the directory and restart every master with --renumber m3:1=n3:2")
		for renumber, says := range map[string]string{
			"m3:1":                "expected OLD=NEW",
			"m3:1=n3:2,m2:1=m3:1": "repeats an address",
			"m3:1=n3:2,m2:1=n3:2": "repeats an address",
			"m3:1=n3:2,m2:1=n2":   "HOST:PORT",
			"m3:1=n3:2,m2:1=:2":   "cannot reach",
			"m3:1=n3:9":           "to n3:9, but its --listen or --advertise says n3:2",
		} {
			wantRefusal(t, g.open(Config{Advertise: "n3:2", FS: third, Renumber: renumber}), proto.Invalid, says)
		}

		const all = "m1:1=n1:2,m2:1=n2:2,m3:1=n3:2,m4:1=n4:2"
		for _, renumber := range []string{all, "", all} {
			for address, fsys := range disks {
				g.start(Config{Advertise: address, FS: fsys, Renumber: renumber})
			}
			g.serving(5 * time.Second)
			time.Sleep(2 * time.Second)
			for asked, m := range g.running {
				list, _ := m.List(g.t.Context(), nil)
				for _, member := range list.Masters {
					if len(list.Masters) != 4 || disks[member.Address] == nil || !member.Reachable || member.Lag > 0 {
						t.Fatalf("%s lists %v", asked, list.Masters)
					}
				}
			}
			for address := range disks {
				g.stop(address)
			}
		}
	})
}

func TestMasterThatOthersKnowByItsOldAddressIsUnreachable(t *testing.T) {
	withMasters(t, 3, func(g *masters) {
		third, second, first := g.stop("m3:1"), g.stop("m2:1"), g.stop("m1:1")
		const two = "m1:1=n1:2,m2:1=n2:2"
		g.start(Config{Advertise: "n1:2", FS: first, Renumber: two})
		g.start(Config{Advertise: "n2:2", FS: second, Renumber: two})
		g.start(Config{Advertise: "n3:2", FS: third, Renumber: two + ",m3:1=n3:2"})
		time.Sleep(10 * time.Second)
		for _, asked := range []string{"n1:2", "n2:2"} {
			list, _ := g.running[asked].List(g.t.Context(), nil)
			for _, m := range list.Masters {
				if lost := m.Address == "m3:1"; m.Reachable == lost || strings.Contains(m.Fault, "--renumber") != lost {
					t.Errorf("%s lists %v", asked, m)
				}
			}
		}
	})
}

func TestALeftoverRenumberingMovesNoNewMaster(t *testing.T) {
	withMasters(t, 3, func(g *masters) {
		const leftover = "m3:1=n3:2"
		disks := map[string]disk.FS{"n3:2": g.stop("m3:1"), "m2:1": g.stop("m2:1"), "m1:1": g.stop("m1:1")}
		startAll := func() {
			for address, fsys := range disks {
				g.start(Config{Advertise: address, FS: fsys, Renumber: leftover})
			}
			g.serving(5 * time.Second)
			time.Sleep(2 * time.Second)
		}
		check := func() {
			for asked, m := range g.running {
				list, _ := m.List(g.t.Context(), nil)
				for _, member := range list.Masters {
					if len(list.Masters) != 3 || g.running[member.Address] == nil || !member.Reachable || member.Role == "learner" {
						t.Fatalf("%s lists %v", asked, list.Masters)
					}
				}
			}
		}
		startAll()
		g.stop("n3:2")
		delete(disks, "n3:2")
		time.Sleep(5 * time.Second)
		if err := g.remove(g.leader(), "n3:2"); err != nil {
			t.Fatal(err)
		}
		g.start(Config{Advertise: "m3:1", Join: "m1:1", Renumber: leftover})
		time.Sleep(5 * time.Second)
		check()

		for _, address := range []string{"m3:1", "m2:1", "m1:1"} {
			disks[address] = g.stop(address)
		}
		startAll()
		check()
	})
}

func TestARenumberingThatHasMovedNobodyIsNamedToAJoiner(t *testing.T) {
	withMasters(t, 1, func(g *masters) {
		g.start(Config{Advertise: "m1:1", FS: g.stop("m1:1"), Renumber: "m2:1=n2:2"})
		g.serving(5 * time.Second)
		wantRefusal(t, g.open(Config{Advertise: "m2:1", Join: "m1:1"}), proto.Invalid, "--renumber")
	})
}
