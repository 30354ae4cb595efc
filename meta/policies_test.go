package meta

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// atSites runs a test with a chunkserver for each word: a rack's letter, a host's digit, and * for
// the label ssd.
func atSites(t *testing.T, sites string, cfg Config, test func(*testing.T, *cluster, *client)) {
	t.Helper()
	inCluster(t, 0, cfg, func(c *cluster) {
		for _, word := range strings.Fields(sites) {
			c.addSite(word)
		}
		one := c.connect(&pb.Hello{Leases: true})
		defer one.vanish()
		test(c.t, c, one)
	})
}

func (c *cluster) addSite(word string) {
	n := c.newNode()
	n.site = proto.Site{Rack: word[:1], Host: word[:2]}
	if len(word) > 2 {
		n.site.Labels = []string{"ssd"}
	}
	c.mu.Lock()
	c.nodes = append(c.nodes, n)
	c.mu.Unlock()
	n.start()
	synctest.Wait()
}

func (c *cluster) trySetPolicy(uid uint32, path string, p *pb.Policy, recursive bool) (*pb.SetPolicyReply, error) {
	reply, err := pb.NewPoliciesClient(c.conn).SetPolicy(c.t.Context(), &pb.SetPolicyRequest{
		Caller: &pb.Caller{Uid: uid}, Path: []byte(path), Policy: p, Recursive: recursive,
	})
	return reply, proto.FromStatus(err)
}

func (c *cluster) applyPolicy(path string, p *pb.Policy) *pb.SetPolicyReply {
	c.t.Helper()
	return must[*pb.SetPolicyReply](c.t)(c.trySetPolicy(0, path, p, true))
}

func (c *cluster) policyAt(path string) *pb.GetPolicyReply {
	c.t.Helper()
	return must[*pb.GetPolicyReply](c.t)(pb.NewPoliciesClient(c.conn).GetPolicy(c.t.Context(), &pb.GetPolicyRequest{Path: []byte(path)}))
}

// converge waits until all data meets its policy and no surplus replica is left, and requires at
// least so many replicas of every chunk all the while.
func (c *cluster) converge(path string, least int) {
	c.t.Helper()
	c.settled(func() bool {
		got, stored := c.policyAt(path), uint64(0)
		for _, n := range c.nodes {
			if n.cancel != nil {
				stored += uint64(c.replicasOn(n))
			}
		}
		u := got.Usage
		return got.Job == nil && u.Meeting.Chunks == u.Total.Chunks && stored == u.Total.Chunks*uint64(got.Policy.Replicas)
	}, func() {
		time.Sleep(400 * time.Millisecond)
		for _, sites := range c.holderSites() {
			if len(sites) < least {
				c.t.Fatalf("a chunk is only on %v", sites)
			}
		}
	})
}

// holderSites lists, for each committed chunk, the sites of the running members that hold it.
func (c *cluster) holderSites() (all [][]proto.Site) {
	synctest.Wait()
	c.master.store.EachChunk(c.t.Context(), func(_ *state.State, chunk state.Chunk) bool {
		var sites []proto.Site
		for _, id := range chunk.Chain {
			if n := c.node(uint32(id)); n.cancel != nil && n.has(uint64(chunk.ID)) != 0 {
				sites = append(sites, n.site)
			}
		}
		if chunk.Committed {
			all = append(all, sites)
		}
		return true
	})
	return all
}

// wantSites does not use the master's predicate.
func (c *cluster) wantSites(replicas, racks int, label string) {
	c.t.Helper()
	for _, sites := range c.holderSites() {
		seen := map[string]bool{}
		for _, site := range sites {
			seen[site.Rack] = true
		}
		if len(sites) != replicas || len(seen) < racks || slices.ContainsFunc(sites, func(s proto.Site) bool { return !s.Offers(label) }) {
			c.t.Fatalf("a chunk is on %v, want %d replicas in %d racks with the label %q", sites, replicas, racks, label)
		}
	}
}

func TestDataFollowsItsPolicy(t *testing.T) {
	atSites(t, "a1 a2 a3 a4* b1 b2* c1* c2 c3 c4", Config{}, func(t *testing.T, c *cluster, one *client) {
		one.files(12)
		had := 3
		for _, step := range []struct {
			policy *pb.Policy
			racks  int
		}{
			{&pb.Policy{Replicas: 3, Spread: uint32(proto.SpreadRack)}, 3},
			{&pb.Policy{Replicas: 1}, 1},
			{&pb.Policy{Replicas: 3, MinReplicas: 3, Label: "ssd"}, 3},
			{&pb.Policy{Replicas: 8}, 2},
			{&pb.Policy{Replicas: 2, Label: "ssd"}, 1},
			{nil, 1},
		} {
			p := c.applyPolicy("/", step.policy).Policy
			c.converge("/", min(had, int(p.Replicas)))
			had = int(p.Replicas)
			c.wantSites(had, step.racks, p.Label)
			if lines, _ := c.fsck(false); len(lines) > 0 || c.status().Policies.Converting.Chunks > 0 || c.status().Replicas != p.Replicas {
				t.Errorf("%v: fsck %q, status %v", p, lines, c.status().Policies)
			}
		}
	})
}

func TestRepairsGoBeforeConversions(t *testing.T) {
	atSites(t, "a1 a2 a3 a4", Config{RepairStreams: 1}, func(t *testing.T, c *cluster, one *client) {
		one.size = wholeStream
		kept := one.files(1)[0]
		dir := one.mkdir(1, "d").Attr.Inode
		c.applyPolicy("/d", &pb.Policy{Replicas: 1})
		lost := c.node(kept.Chunk.Chain[0].Node)
		c.startMove(pb.Move_MOVE_MAINTENANCE, lost.id) // so that it gets none of the others
		for i := range 30 {
			one.write(must[*pb.CreateReply](t)(one.api().Create(t.Context(), &pb.CreateRequest{Caller: one.changes(), Parent: dir, Name: fmt.Append(nil, i), Assign: true})))
		}
		for _, n := range c.nodes {
			n.set(func() { n.copying = 10 * time.Second })
		}
		c.applyPolicy("/d", &pb.Policy{Replicas: 2})
		if got, usage := c.status().Policies.Converting, c.policyAt("/d").Usage; got.Chunks != 30 || got.Bytes != 30*wholeStream || usage.Converting.Bytes != 30*wholeStream {
			t.Errorf("converting %v, usage %v", got, usage)
		}
		lost.kill()
		c.settled(func() bool { return !slices.Contains(mustChunk(c, kept).Chain, proto.NodeID(lost.id)) }, func() { time.Sleep(time.Second) })
		if left := c.status().Policies.Converting.Chunks; left < 15 {
			t.Errorf("the repair waited until %d conversions were left", left)
		}
	})
}

func TestLongChainsCanMove(t *testing.T) {
	atSites(t, "a1 a2 a3 a4 a5 a6 a7 a8 a9", Config{}, func(t *testing.T, c *cluster, one *client) {
		c.applyPolicy("/", &pb.Policy{Replicas: 8})
		one.files(3)
		c.startMove(pb.Move_MOVE_DECOMMISSION, 1)
		c.settled(func() bool { return c.replicasOn(c.node(1)) == 0 }, func() {})
		c.converge("/", 7)
	})
}

func TestLossOfARack(t *testing.T) {
	atSites(t, "a1 a2 a3 a4 b1 b2 c1", Config{}, func(t *testing.T, c *cluster, one *client) {
		c.applyPolicy("/", &pb.Policy{Spread: uint32(proto.SpreadRack)})
		one.files(10)
		c.wantSites(3, 3, "")
		c.master.Close()
		c.crash(1)
		c.master.Close() // the next leader never hears from rack b, and knows it only from the log
		lost, all := c.nodes[4:6], c.nodes
		for _, n := range lost {
			n.kill()
		}
		c.nodes = slices.Concat(all[:4], all[6:])
		c.crash(2)
		c.nodes = all
		c.wantSites(2, 2, "")
		time.Sleep(2 * time.Minute)
		c.wantSites(3, 2, "")
		got, status := c.policyAt("/"), c.status()
		if got.Usage.Misplaced.Chunks != 10 || !strings.Contains(got.Unplaceable, "3 racks") || status.Nodes[4].Rack != "b" {
			t.Errorf("policy %v, node %v", got, status.Nodes[4])
		}
		if lines, _ := c.fsck(false); len(lines) != 10 || !strings.Contains(lines[0], "share a rack") {
			t.Errorf("fsck: %q", lines)
		}
		for _, n := range lost {
			n.start()
		}
		c.converge("/", 3)
		c.wantSites(3, 3, "")
	})
}

func TestLoweredPolicyDropsADeadMember(t *testing.T) {
	atSites(t, "a1 a2 a3", Config{}, func(t *testing.T, c *cluster, one *client) {
		f := one.files(1)[0]
		c.node(2).kill()
		time.Sleep(time.Minute)
		c.applyPolicy("/", &pb.Policy{Replicas: 2})
		c.converge("/", 2)
		if chain := mustChunk(c, f).Chain; len(chain) != 2 {
			t.Errorf("chain %v", chain)
		}
	})
}

func TestLastReplicaIsVerifiedBeforeOthersAreTrimmed(t *testing.T) {
	atSites(t, "a1 a2 a3", Config{}, func(t *testing.T, c *cluster, one *client) {
		f := one.files(1)[0]
		for _, n := range c.nodes {
			n.set(func() {
				n.refuse = func(command *pb.NodeCommand) proto.Kind {
					if command.GetSetVersion().GetVerify() {
						return proto.IO
					}
					return proto.OK
				}
			})
		}
		c.applyPolicy("/", &pb.Policy{Replicas: 1})
		time.Sleep(time.Minute)
		if chain := mustChunk(c, f).Chain; len(chain) != 3 {
			t.Errorf("chain %v", chain)
		}
	})
}

func TestWritesStayOnTheLabel(t *testing.T) {
	atSites(t, "a1* a2* a3 a4 a5", Config{}, func(t *testing.T, c *cluster, one *client) {
		c.applyPolicy("/", &pb.Policy{Replicas: 2, Label: "ssd"})
		f := one.files(1)[0]
		c.wantSites(2, 1, "ssd")
		_, err := c.operate(&pb.OperateRequest{Move: pb.Move_MOVE_DECOMMISSION, Node: 1, On: true})
		wantRefusal(t, proto.FromStatus(err), proto.Busy, `2 chunkservers with the label "ssd"`)
		c.startMove(pb.Move_MOVE_DECOMMISSION, 5)
		c.node(1).kill()
		time.Sleep(time.Minute)
		_, err = one.api().AssignChunk(t.Context(), &pb.AssignChunkRequest{Caller: one.changes(), Inode: f.Attr.Inode, First: 1, Count: 1})
		wantRefusal(t, proto.FromStatus(err), proto.TooFewReplicas, `with the label "ssd"`)
		report := &pb.ReportChainFailureRequest{Caller: one.asks(), Inode: f.Attr.Inode, Chunk: f.Chunk.Chunk, Version: f.Chunk.Version, Failed: []uint32{1}}
		_, err = one.api().ReportChainFailure(t.Context(), report)
		wantKind(t, err, proto.TooFewReplicas)
		c.wantSites(1, 1, "ssd")
		c.addSite("a6*")
		must[*pb.ChunkLocation](t)(one.api().ReportChainFailure(t.Context(), report))
		c.wantSites(2, 1, "ssd")
	})
}

func TestAMissingLabelIsReported(t *testing.T) {
	atSites(t, "a1* a2* a3* a4", Config{}, func(t *testing.T, c *cluster, one *client) {
		c.applyPolicy("/", &pb.Policy{Label: "ssd"})
		one.files(1)
		relabel := func(label string) {
			n := c.node(3)
			n.kill()
			n.site.Labels = []string{label}
			n.start()
			time.Sleep(time.Minute)
		}
		relabel("sdd")
		if p := c.status().Policies; p.Blocked != 1 || p.Unlabeled != 1 || !strings.Contains(p.Unplaceable, `label "ssd"`) {
			t.Errorf("status %v", p)
		}
		want := fmt.Sprintf(`without the label "ssd" (%s)`, c.status().Nodes[2].Address)
		if lines, _ := c.fsck(false); len(lines) != 1 || !strings.Contains(lines[0], want) || !strings.Contains(lines[0], "--label") {
			t.Errorf("fsck says %q, want %q", lines, want)
		}
		relabel("ssd")
		if p := c.status().Policies; p.Blocked != 0 || p.Unlabeled != 0 || p.Unplaceable != "" {
			t.Errorf("status with the label back: %v", p)
		}
	})
}

func TestCorruptShardsAreReportedAsSuch(t *testing.T) {
	inArchive(t, 6, Config{}, func(a archive) {
		f := a.archived("f")
		a.node(uint32(a.chunk(f).Coding.Shards[3].Node)).kill()
		// All three are damaged before any is reported, or the master could rebuild the first.
		for _, tell := range []bool{false, true} {
			for shard := range 3 {
				n, held := a.holder(f, shard)
				held.Corrupt = true
				n.hold(held, tell)
				time.Sleep(10 * time.Millisecond)
			}
		}
		time.Sleep(time.Minute)
		for i, s := range a.locateOnce(f).Coding.Shards {
			if s.Corrupt != (i < 3) || (s.Replica.Address == "") != (i <= 3) {
				a.t.Errorf("shard %d is described as %v", i, s)
			}
		}
		if u := a.policyAt("/f").Usage; u.Lost.Chunks != 1 || u.Degraded.Chunks != 0 {
			a.t.Errorf("usage %v", u)
		}
	})
}

func TestReservedFilesAndSpaceFollowTheDirectory(t *testing.T) {
	atSites(t, "a1* a2 a3 a4", Config{}, func(t *testing.T, c *cluster, one *client) {
		one.mkdir(1, "d")
		c.applyPolicy("/d", &pb.Policy{Replicas: 1, Label: "ssd"})
		dir := must[*pb.AttrReply](t)(one.api().Lookup(t.Context(), &pb.LookupRequest{Parent: 1, Name: []byte("d")})).Attr
		reserve := func(policy *uint32) *pb.ReserveReply {
			return must[*pb.ReserveReply](t)(one.api().Reserve(t.Context(), &pb.ReserveRequest{Caller: one.asks(), Files: 1, Others: 1, Policy: policy}))
		}
		if chain := reserve(&dir.Policy).Chunks[0].Chain; len(chain) != 1 || chain[0].Node != 1 {
			t.Errorf("reserved on %v", chain)
		}
		for ino, want := range map[uint64]uint64{0: 4 * fakeDisk / 3, dir.Inode: fakeDisk} {
			if got := must[*pb.StatFSReply](t)(one.api().StatFS(t.Context(), &pb.StatFSRequest{Inode: ino})).FreeBytes; got != want {
				t.Errorf("inode %d has %d bytes free, want %d", ino, got, want)
			}
		}
	})
}

// A client that ignores a recall holds the job up half way, because it may still create files by the
// old policy.
func TestRecursivePolicyResumesAfterAFailover(t *testing.T) {
	atSites(t, "a1 a2 a3", withLeases, func(t *testing.T, c *cluster, one *client) {
		add := func(dir proto.InodeID, name string, mode uint32) proto.InodeID {
			return must[state.Result](t)(c.master.store.Propose(&state.Make{Parent: dir, Name: []byte(name), Mode: mode | 0o755})).Inode
		}
		top := add(proto.RootInode, "top", posix.TypeDir)
		held := add(top, "held", posix.TypeDir)
		inner := add(held, "inner", posix.TypeRegular)
		const files = state.MaxRestamp + 50
		for i := range files {
			if err := c.master.store.Submit(&state.Make{Parent: top, Name: fmt.Append(nil, i)}, func(state.Result, error) {}); err != nil {
				t.Fatal(err)
			}
		}
		add(top, "fifo", posix.TypeFIFO)
		must[*pb.AttrReply](t)(one.api().GetAttr(t.Context(), &pb.GetAttrRequest{Caller: one.asks(), Inode: uint64(held)}))
		job := c.applyPolicy("/top", &pb.Policy{Replicas: 2}).Job
		if job.GetChanged() == 0 || !slices.Contains(one.recall().GetInodes(), uint64(held)) {
			t.Fatalf("job %v did not wait for a recall", job)
		}
		_, err := c.trySetPolicy(0, "/top/0", &pb.Policy{Replicas: 1}, false)
		wantRefusal(t, err, proto.Busy, "still being applied")
		c.master.Close()
		c.crash(1)
		if jobs := c.status().Policies.Jobs; len(jobs) != 1 || string(jobs[0].Path) != "/top" || c.master.term.attrService.policyOf(inner).Replicas != 3 {
			t.Fatalf("jobs after the failover: %v", jobs)
		}
		c.settled(func() bool { return len(c.status().Policies.Jobs) == 0 }, func() { time.Sleep(time.Second) })
		changed := 0
		c.master.store.Read(func(st *state.State) {
			for _, dir := range []proto.InodeID{top, held} {
				st.ReadDir(dir, 0, func(e state.DirEntry) bool {
					if p, _ := st.PolicyOf(e.Inode); p.Replicas == 2 {
						changed++
					}
					return true
				})
			}
		})
		if got := c.policyAt("/top").Usage.Files; changed != files+2 || got != files+1 {
			t.Errorf("%d inodes were changed and %d files counted", changed, got)
		}
	})
}

func TestPolicyRequestsAreRefused(t *testing.T) {
	atSites(t, "a1 a2 a3", Config{}, func(t *testing.T, c *cluster, one *client) {
		one.files(1)
		must[*pb.AttrReply](t)(one.api().Symlink(t.Context(), &pb.SymlinkRequest{Caller: one.changes(), Parent: 1, Name: []byte("l"), Target: []byte("/")}))
		old := c.connect(&pb.Hello{})
		defer old.vanish()
		for _, test := range []struct {
			uid    uint32
			path   string
			policy *pb.Policy
			kind   proto.Kind
			says   string
		}{
			{0, "/", &pb.Policy{Replicas: 9}, proto.Invalid, "1 to 8"},
			{0, "/", &pb.Policy{Data: 4, Parity: 2}, proto.Invalid, "needs 6 hosts"},
			{0, "/none", nil, proto.NotFound, `"/none"`},
			{0, "/l", nil, proto.NotDir, "symbolic link"},
			{0, "l", nil, proto.Invalid, "absolute"},
			{5, "/", nil, proto.NotPermitted, "owner"},
		} {
			_, err := c.trySetPolicy(test.uid, test.path, test.policy, true)
			wantRefusal(t, err, test.kind, test.says)
		}
		if got := c.policyAt("/"); got.Policy.Replicas != 3 || got.Job != nil || got.Usage.Meeting.Bytes != 100 || got.Usage.StoredBytes != 300 {
			t.Errorf("afterwards: %v", got)
		}
	})
}

func TestHolesAreNotUsage(t *testing.T) {
	atSites(t, "a1 a2 a3", Config{}, func(t *testing.T, c *cluster, one *client) {
		one.size = 1 << 20
		ino := proto.InodeID(one.files(1)[0].Attr.Inode)
		must[state.Result](t)(c.master.store.Propose(&state.Fallocate{Inode: ino, Offset: 8192, Length: 1<<20 - 8192}))
		if u := c.policyAt("/").Usage; u.Total.Bytes != 8192 || u.StoredBytes != 3*8192 {
			t.Errorf("usage %v", u)
		}
	})
}

func TestPoliciesStayInTheExport(t *testing.T) {
	withExport(t, func(t *testing.T, e *exported) {
		e.admin.vanish()
		time.Sleep(time.Minute) // its leases end
		must[state.Result](t)(e.master.store.Propose(&state.SetAttr{Inode: proto.InodeID(e.in), Set: state.SetUID, UID: exportUser}))
		readOnly, squashed := e.subtree(), e.subtree()
		readOnly.ReadOnly, squashed.RootSquash = true, true
		one := &pb.Policy{Replicas: 1}
		_, err := e.as(2, readOnly).trySetPolicy(0, "/", one, true)
		wantKind(t, err, proto.ReadOnly)
		_, err = e.as(3, squashed).trySetPolicy(0, "/roots", one, false)
		wantKind(t, err, proto.NotPermitted)
		_, err = e.as(4, e.subtree()).trySetPolicy(0, "/../out", one, true)
		wantKind(t, err, proto.NotFound)
		if reply, err := e.as(5, squashed).trySetPolicy(exportUser, "/", one, true); err != nil || reply.Denied != 2 {
			t.Fatal(reply, err)
		}
		for path, want := range map[string]uint32{"/": 3, "/out/file": 3, "/in": 1, "/in/user": 1, "/in/roots": 3} {
			if got := e.policyAt(path).Policy.Replicas; got != want {
				t.Errorf("%s has %d replicas, want %d", path, got, want)
			}
		}
		if u := e.as(6, readOnly).policyAt("/").Usage; u.Files != 3 || u.OtherPolicy.Chunks != 2 {
			t.Errorf("usage %v", u)
		}
	})
}
