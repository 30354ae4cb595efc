package meta

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const coldAfter = 2 * time.Minute

var ssdThenHDD = proto.Policy{Label: "ssd", ColdLabel: "hdd", After: coldAfter}.WithDefaults()

// tiers is a cluster whose hosts each have a chunkserver with the label ssd and one with hdd.
type tiers struct {
	archive
	ssd, hdd []*fakeNode
}

func inTiers(t *testing.T, hosts int, cfg Config, policy proto.Policy, test func(*tiers)) {
	t.Helper()
	inArchive(t, 0, cfg, func(a archive) {
		c := &tiers{archive: a}
		for host := range hosts {
			c.ssd, c.hdd = append(c.ssd, c.addLabeled(host, "ssd")), append(c.hdd, c.addLabeled(hosts-1-host, "hdd"))
		}
		c.applyPolicy("/", policy.Wire())
		test(c)
	})
}

func (c *tiers) addLabeled(host int, label string) *fakeNode {
	n := c.newNode()
	n.site = proto.Site{Host: fmt.Sprint("host", host), Labels: []string{label}}
	c.mu.Lock()
	c.nodes = append(c.nodes, n)
	c.mu.Unlock()
	n.restart()
	return n
}

// closed writes files of one chunk under the policy of the root.
func (c *tiers) closed(prefix string, n int) (files []*pb.CreateReply) {
	for i := range n {
		f := c.one.file(fmt.Sprint(prefix, i))
		for _, r := range f.Chunk.Chain {
			c.node(r.Node).hold(&pb.ReplicaState{Chunk: f.Chunk.Chunk, Version: 1, Length: c.one.size}, true)
		}
		c.one.commitFirst(f)
		c.close(f)
		files = append(files, f)
	}
	return files
}

// where lists the labels of a chunk's holders. It does not use the master's predicate.
func (c *tiers) where(f *pb.CreateReply) string {
	chunk, labels := c.chunk(f), []string{}
	holders := chunk.Chain
	if chunk.Coded() {
		holders = chunk.Coding.Nodes()
	}
	for _, id := range holders {
		labels = append(labels, c.node(uint32(id)).site.Labels[0])
	}
	slices.Sort(labels)
	return strings.Join(labels, " ")
}

const onSSD, onHDD = "ssd ssd ssd", "hdd hdd hdd"

func (c *tiers) allOn(want string, files ...*pb.CreateReply) bool {
	return !slices.ContainsFunc(files, func(f *pb.CreateReply) bool { return c.where(f) != want })
}

func (c *tiers) reach(want string, files ...*pb.CreateReply) {
	c.t.Helper()
	c.settled(func() bool { return c.allOn(want, files...) && c.tidy() }, func() {})
}

// stay checks that nothing moves, by the versions of the chunks.
func (c *tiers) stay(want string, lasts time.Duration, files ...*pb.CreateReply) {
	c.t.Helper()
	var before []proto.Version
	for _, f := range files {
		before = append(before, c.chunk(f).Version)
	}
	time.Sleep(lasts)
	for i, f := range files {
		if got := c.chunk(f).Version; c.where(f) != want || got != before[i] {
			c.t.Fatalf("chunk %d is on %q at version %d, want %q at %d", i, c.where(f), got, want, before[i])
		}
	}
}

func (c *tiers) wantTierProblems(want ...string) {
	c.t.Helper()
	var got []string
	verdict := diagnosis.Of(c.status(), time.Now())
	for _, p := range verdict.Problems {
		if strings.Contains(p.Code, "_tier_") || p.Severity == diagnosis.Critical {
			got = append(got, p.Code)
		}
	}
	if !slices.Equal(got, want) {
		c.t.Errorf("health says %v, want %v", verdict, want)
	}
}

func setFree(nodes []*fakeNode, free uint64) {
	for _, n := range nodes {
		n.set(func() { n.free = free })
	}
	time.Sleep(5 * time.Second)
}

func TestHotChunkThatIsClonedOftenMovesUp(t *testing.T) {
	inTiers(t, 4, Config{}, ssdThenHDD, func(c *tiers) {
		f := c.closed("f", 1)[0]
		c.reach(onHDD, f)
		time.Sleep(time.Minute)
		f.Chunk = c.one.locate(f)
		c.one.writeClones(f, 1)
		if got := c.where(f); got != onHDD { // where the clone needs no transfer
			c.t.Errorf("the first write waited for a move to %s", got)
		}
		if c.one.writeClones(f, 10); c.where(f) != onSSD {
			c.t.Errorf("the chunk is on %s", c.where(f))
		}
	})
}

func TestCloneThatDoesNotFitTheFastTierGoesToTheColdOne(t *testing.T) {
	inTiers(t, 3, Config{}, ssdThenHDD, func(c *tiers) {
		f := c.closed("f", 1)[0]
		for _, n := range c.ssd {
			n.set(func() { n.refuse = refuseCopies })
		}
		if c.one.writeClones(f, 3); c.where(f) != onHDD {
			c.t.Errorf("the chunk is on %s", c.where(f))
		}
	})
}

func TestIdleDataMovesDownAndWrittenDataUp(t *testing.T) {
	inTiers(t, 4, Config{}, ssdThenHDD, func(c *tiers) {
		files := c.closed("f", 6)
		c.stay(onSSD, coldAfter-time.Second, files...)
		if u := c.policyAt("/").Usage; u.Meeting.Chunks != 6 || u.Cold.Chunks != 0 {
			c.t.Errorf("while it is new: %v", u)
		}
		c.reach(onHDD, files...)
		c.wantClean()
		if u := c.policyAt("/").Usage; u.Meeting.Chunks != 6 || u.Cold.Chunks != 6 {
			c.t.Errorf("once it is idle: %v", u)
		}

		// A change of attributes is no write.
		must[*pb.AttrReply](c.t)(c.one.api().SetAttr(c.t.Context(), &pb.SetAttrRequest{Caller: c.one.changes(), Inode: files[1].Attr.Inode, Mode: new(uint32(0o600))}))
		c.one.commitFirst(files[0])
		c.reach(onSSD, files[0])
		c.stay(onHDD, coldAfter/2, files[1:]...)
		c.reach(onHDD, files[0])
		c.startMove(pb.Move_MOVE_REBALANCE, 0)
		setFree(c.hdd, fakeDisk/2)
		c.stay(onHDD, 2*coldAfter, files...)
		c.wantTierProblems()
	})
}

// Each copy waits for a stream, and the master crashes again and again.
func TestChangesOfTierKeepTheirDirectionAndHosts(t *testing.T) {
	inTiers(t, 3, Config{RepairStreams: 1}, ssdThenHDD, func(c *tiers) {
		files := c.closed("f", 8)
		for _, n := range c.nodes {
			n.set(func() { n.copying = 3 * time.Second })
		}
		time.Sleep(coldAfter)
		onFast, looks := map[int]int{}, 0
		c.settled(func() bool { return c.allOn(onHDD, files...) }, func() {
			for i, f := range files {
				n := strings.Count(c.where(f), "ssd")
				if before, ok := onFast[i]; ok && n > before {
					c.t.Fatalf("chunk %d has returned to %q", i, c.where(f))
				}
				onFast[i] = n
			}
			for _, sites := range c.holderSites() {
				hosts := map[string]bool{}
				for _, site := range sites {
					hosts[site.Host] = true
				}
				if len(hosts) < 3 {
					c.t.Fatalf("a chunk is only on %v", sites)
				}
			}
			if looks++; looks%170 == 0 && looks < 1000 {
				c.crash(uint64(looks))
			}
		})
		c.crash(1)
		c.reach(onHDD, files...)
		c.stay(onHDD, 2*coldAfter, files...)
	})
}

func TestWritesGoOnWithoutTheFastTier(t *testing.T) {
	for name, fault := range map[string]func(*tiers) (end func()){
		"full": func(c *tiers) func() {
			setFree(c.ssd, 1<<30) // less than the reserve
			return func() { setFree(c.ssd, fakeDisk) }
		},
		"down": func(c *tiers) func() {
			for _, n := range c.ssd {
				n.kill()
			}
			time.Sleep(time.Minute)
			return func() {
				for _, n := range c.ssd {
					n.restart()
				}
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			inTiers(t, 3, Config{}, ssdThenHDD, func(c *tiers) {
				end := fault(c)
				files := c.closed("f", 3)
				c.stay(onHDD, coldAfter/2, files...)
				c.wantTierProblems("fast_tier_unavailable")
				if got := c.policyAt("/"); got.Usage.Meeting.Chunks != 3 || got.Tiers[0].Unavailable == "" || got.Tiers[1].Unavailable != "" {
					c.t.Errorf("policy %v", got)
				}
				end()
				c.stay(onHDD, 2*coldAfter, files...)
				c.stay(onSSD, time.Second, c.closed("new", 1)...)
				c.wantTierProblems()
			})
		})
	}
}

func TestIdleDataWaitsForTheColdTier(t *testing.T) {
	inTiers(t, 3, Config{}, ssdThenHDD, func(c *tiers) {
		files := c.closed("f", 3)
		c.hdd[0].kill()
		c.stay(onSSD, 2*coldAfter, files...)
		c.wantTierProblems("cold_tier_unavailable")
		if p := c.status().Policies; p.Converting.Chunks != 3 || p.Blocked != 3 {
			c.t.Errorf("status %v", p)
		}
		c.hdd[0].restart()
		c.reach(onHDD, files...)
		c.wantTierProblems()
	})
}

func TestRepairAndDrainingKeepTheTier(t *testing.T) {
	inTiers(t, 4, Config{}, ssdThenHDD, func(c *tiers) {
		cold := c.closed("cold", 4)
		c.reach(onHDD, cold...)
		fresh := c.closed("new", 4)
		c.startMove(pb.Move_MOVE_DECOMMISSION, c.hdd[0].id)
		c.startMove(pb.Move_MOVE_DECOMMISSION, c.ssd[0].id)
		c.settled(func() bool { return c.replicasOn(c.hdd[0])+c.replicasOn(c.ssd[0]) == 0 }, func() {})
		if !c.allOn(onHDD, cold...) || !c.allOn(onSSD, fresh...) {
			c.t.Fatalf("after draining: %q and %q", c.where(cold[0]), c.where(fresh[0]))
		}
		_, err := c.operate(&pb.OperateRequest{Move: pb.Move_MOVE_DECOMMISSION, Node: c.hdd[1].id, On: true})
		wantRefusal(c.t, proto.FromStatus(err), proto.Busy, `chunkservers with the label "hdd"`)

		// The cold tier stands in for a fast server, and that copy stays where it is.
		c.ssd[1].kill()
		c.settled(func() bool { return c.allOn("hdd ssd ssd", fresh...) }, func() {})
		c.ssd[1].restart()
		c.reach(onHDD, fresh...)

		// The fast tier takes cold chunks only when they are down to one replica.
		c.hdd[1].kill()
		c.stay(onHDD, 2*time.Minute, cold...)
		c.hdd[2].kill()
		c.settled(func() bool { return c.allOn("hdd ssd ssd", cold...) }, func() {})
		c.hdd[1].restart()
		c.hdd[2].restart()
		c.reach(onHDD, cold...)
	})
}

func TestShardsGoToTheColdTier(t *testing.T) {
	policy := ssdThenHDD
	policy.Data, policy.Parity = 2, 2
	inTiers(t, 4, Config{}, policy, func(c *tiers) {
		large := c.closed("large", 1)[0]
		c.one.size = 100
		small := c.closed("small", 1)[0]
		c.stay(onSSD, coldAfter-time.Second, large, small)
		c.settled(func() bool { return c.allOn(onHDD, small) && len(c.chunk(large).Chain) == 0 }, func() {
			if where := c.where(large); len(c.chunk(large).Chain) > 0 && where != onSSD {
				c.t.Fatalf("its replicas have moved to %q before the encoding", where)
			}
		})
		c.stay("hdd hdd hdd hdd", coldAfter, large)
		if got := c.chunk(large).Tier; got != state.Cold {
			c.t.Errorf("its tier is %v", got)
		}
		c.applyPolicy("/", ssdThenHDD.Wire())
		c.reach(onHDD, large)
		c.stay(onHDD, 2*coldAfter, large, small)
	})
}

func TestTieredPoliciesAreChecked(t *testing.T) {
	inTiers(t, 3, Config{}, threeReplicas, func(c *tiers) {
		for want, p := range map[string]*pb.Policy{
			`no live chunkserver has the label "tape"`: {Label: "ssd", ColdLabel: "tape"},
			`no live chunkserver has the label "nvme"`: {Label: "nvme", ColdLabel: "hdd"},
			`needs 4 hosts`:           {Label: "ssd", ColdLabel: "hdd", Data: 2, Parity: 2},
			"needs a different label": {ColdLabel: "hdd"},
			`cold label "-"`:          {Label: "ssd", ColdLabel: "-"},
		} {
			_, err := c.trySetPolicy(0, "/", p, false)
			wantRefusal(c.t, err, proto.Invalid, want)
		}
	})
}
