package meta

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

var (
	fourPlusTwo   = proto.Policy{Data: 4, Parity: 2}.WithDefaults()
	threePlusTwo  = proto.Policy{Data: 3, Parity: 2}.WithDefaults()
	threeReplicas = proto.Policy{}.WithDefaults()
)

// archive is a cluster of current chunkservers, each on its own host, and a current client.
type archive struct {
	*cluster
	one *client
}

func inArchive(t *testing.T, hosts int, cfg Config, test func(archive)) {
	t.Helper()
	inCluster(t, 0, cfg, func(c *cluster) {
		for range hosts {
			archive{cluster: c}.addHost()
		}
		one := c.connect(&pb.Hello{Leases: true})
		defer one.vanish()
		one.size = proto.DefaultChunkSize
		test(archive{c, one})
	})
}

func (a archive) addHost() *fakeNode {
	n := a.newNode()
	n.address = fmt.Sprintf("host%d:9421", len(a.nodes)+1)
	a.mu.Lock()
	a.nodes = append(a.nodes, n)
	a.mu.Unlock()
	n.start()
	synctest.Wait()
	return n
}

func (a archive) stamp(ino uint64, p proto.Policy) {
	a.t.Helper()
	if _, err := a.master.store.Propose(&state.SetPolicy{Inode: proto.InodeID(ino), Parent: proto.RootInode, Policy: p}); err != nil {
		a.t.Fatal(err)
	}
}

// written creates a file of one chunk under a policy, and leaves it open.
func (a archive) written(name string, p proto.Policy) *pb.CreateReply {
	a.t.Helper()
	f := a.one.file(name)
	for _, r := range f.Chunk.Chain {
		a.node(r.Node).hold(&pb.ReplicaState{Chunk: f.Chunk.Chunk, Version: 1, Length: a.one.size}, true)
	}
	a.one.commitFirst(f)
	a.stamp(f.Attr.Inode, p)
	return f
}

func (a archive) close(f *pb.CreateReply) {
	a.t.Helper()
	must[*pb.ReleaseReply](a.t)(a.one.api().Release(a.t.Context(), &pb.ReleaseRequest{
		Caller: a.one.changes(), Closed: []*pb.OpenCount{{Inode: f.Attr.Inode, Count: 1}},
	}))
}

// archived is a file that has been encoded as 4+2, and whose replicas are gone.
func (a archive) archived(name string) *pb.CreateReply {
	a.t.Helper()
	f := a.written(name, fourPlusTwo)
	a.close(f)
	a.await(f, "4+2")
	return f
}

// chunk returns the first chunk of a file.
func (a archive) chunk(f *pb.CreateReply) (c state.Chunk) {
	a.master.store.Read(func(st *state.State) { st.FirstChunk(proto.InodeID(f.Attr.Inode), &c) })
	return c
}

// stored counts the shards or replicas of the logged form that the chunkservers have, whether they
// are running or not.
func (a archive) stored(c state.Chunk) (count int) {
	has := func(node proto.NodeID, c state.Chunk) {
		if v := proto.Version(a.node(uint32(node)).has(uint64(c.ID))); v != 0 && v+1 >= c.Version {
			count++
		}
	}
	for _, node := range c.Chain {
		has(node, c)
	}
	for i := 0; c.Coded() && i < len(c.Coding.Shards); i++ {
		has(c.Coding.Shards[i].Node, c.Shard(i))
	}
	return count
}

// form is "k+m" or "n replicas" if the chunk is complete in that form.
func (a archive) form(f *pb.CreateReply) string {
	switch c := a.chunk(f); {
	case c.Coded() && a.stored(c) == len(c.Coding.Shards):
		return fmt.Sprintf("%d+%d", c.Coding.Data, c.Coding.Parity)
	case !c.Coded() && a.stored(c) == len(c.Chain):
		return fmt.Sprintf("%d replicas", len(c.Chain))
	}
	return "incomplete"
}

// tidy reports whether the running chunkservers hold just what the log lists, at its versions.
func (a archive) tidy() bool {
	want, have := map[string]bool{}, 0
	a.master.store.EachChunk(a.t.Context(), func(_ *state.State, c state.Chunk) bool {
		for _, node := range c.Chain {
			want[fmt.Sprint(node, c.ID, uint64(c.Version))] = true
		}
		return true
	})
	for _, n := range a.nodes {
		a.mu.Lock()
		node := proto.NodeID(n.id)
		a.mu.Unlock()
		n.set(func() {
			for id, r := range n.replicas {
				if n.cancel == nil {
					continue
				}
				if have++; !want[fmt.Sprint(node, id, r.Version)] || r.Unclean || r.Corrupt {
					have += len(want)
				}
			}
		})
	}
	return have == len(want)
}

func (a archive) await(f *pb.CreateReply, form string) {
	a.t.Helper()
	a.eventually(form, func() bool { return a.form(f) == form && a.tidy() })
}

func (a archive) eventually(what string, done func() bool) {
	a.t.Helper()
	for began := time.Now(); !done(); time.Sleep(time.Second) {
		if time.Since(began) > 3*time.Minute {
			a.t.Fatalf("not %s: %v\n%s", what, a.status().Chunks, a.take())
		}
	}
}

func (a archive) holder(f *pb.CreateReply, shard int) (*fakeNode, *pb.ReplicaState) {
	s := a.chunk(f).Coding.Shards[shard]
	return a.node(uint32(s.Node)), &pb.ReplicaState{Chunk: uint64(s.ID), Version: uint64(s.Version), Length: a.one.size}
}

func (a archive) wantClean() {
	a.t.Helper()
	time.Sleep(6 * time.Second)
	chunks := a.status().Chunks
	if lines, summary := a.fsck(false); len(lines) > 0 || summary.Chunks != chunks.Total || chunks.UnderReplicated+chunks.Missing+chunks.Misplaced > 0 {
		a.t.Errorf("fsck: %q, %v; status: %v", lines, summary, chunks)
	}
}

func TestClosedFileIsEncoded(t *testing.T) {
	inArchive(t, 6, Config{}, func(a archive) {
		f := a.written("f", fourPlusTwo)
		a.one.size = proto.MinCodedBytes - 1
		small := a.written("small", fourPlusTwo)
		before := a.one.lookup(1, "f").Attr
		a.close(f)
		a.close(small)
		time.Sleep(2 * time.Second)
		l := a.one.locate(f)
		if l.Chunk != f.Chunk.Chunk || !l.Shared || len(l.Chain) > 0 || l.Coding.GetLength() != proto.DefaultChunkSize {
			a.t.Fatalf("two seconds after the close: %v", l)
		}
		hosts := map[string]bool{}
		for _, s := range l.Coding.Shards {
			hosts[s.Replica.Address] = true
		}
		if len(hosts) != 6 || hosts[""] {
			a.t.Errorf("shards: %v", l.Coding.Shards)
		}
		if found := a.one.lookup(1, "f"); found.First != nil || found.Attr.String() != before.String() {
			a.t.Errorf("lookup: %v; the attributes were %v", found, before)
		}
		a.await(f, "4+2")
		a.wantClean()
		if s := a.status(); a.form(small) != "3 replicas" || s.Chunks.Total != 2 || s.Chunks.Coding.Coded != 1 || s.Chunks.Coding.Encoded != 1 || s.Policies.Converting.Chunks != 0 {
			a.t.Errorf("the small file has %s; %v %v", a.form(small), s.Chunks, s.Policies)
		}

		must[*pb.AttrReply](a.t)(a.one.api().SetAttr(a.t.Context(), &pb.SetAttrRequest{Caller: a.one.changes(), Inode: f.Attr.Inode, Size: new(uint64)}))
		a.eventually("deleted", a.tidy)
	})
}

// conversions lists the policy before and after, and the form that the second one asks for.
var conversions = map[string]struct {
	from, to proto.Policy
	form     string
}{
	"encode": {threeReplicas, fourPlusTwo, "4+2"},
	"decode": {fourPlusTwo, threeReplicas, "3 replicas"},
	"recode": {fourPlusTwo, threePlusTwo, "3+2"},
}

// The master crashes during each command to a chunkserver, and so after each log record.
func TestCrashAtEveryStepOfAConversion(t *testing.T) {
	testsize.Exhaustive(t)
	const latency = 10 * time.Millisecond
	for name, test := range conversions {
		t.Run(name, func(t *testing.T) {
			steps := 0
			for finished := false; !finished && !t.Failed(); steps++ {
				inArchive(t, 6, Config{Quiet: time.Second}, func(a archive) {
					f := a.written("f", test.from)
					if a.close(f); test.from.Coded() {
						a.await(f, "4+2")
					}
					busy := func() bool {
						return slices.ContainsFunc(a.nodes, func(n *fakeNode) bool { return n.pausing.Load() > 0 })
					}
					for _, n := range a.nodes {
						n.set(func() { n.latency = latency })
					}
					a.stamp(f.Attr.Inode, test.to)
					for left, pause := steps+1, latency/2; left > 0 && !finished; pause = latency {
						if time.Sleep(pause); busy() {
							left--
						} else {
							finished = a.form(f) == test.form
						}
						if a.form(f) == "incomplete" {
							a.t.Fatalf("step %d: redundancy has dropped: %+v", steps-left, a.chunk(f))
						}
					}
					a.crash(uint64(steps))
					defer a.one.resume().vanish()
					a.eventually(test.form, func() bool {
						if a.form(f) == "incomplete" {
							a.t.Fatalf("after a crash at step %d: redundancy has dropped: %+v", steps, a.chunk(f))
						}
						return a.form(f) == test.form && a.tidy()
					})
					if c := a.chunk(f); c.Coded() != (c.Coding != nil) || uint64(c.ID) != f.Chunk.Chunk {
						a.t.Errorf("after a crash at step %d: %+v", steps, c)
					}
				})
			}
			if steps < 5 {
				t.Errorf("only %d steps", steps)
			}
		})
	}
}

// No location that a writer could use is shown at the version that is encoded.
func TestSealHidesTheNewVersion(t *testing.T) {
	inArchive(t, 6, Config{}, func(a archive) {
		f := a.written("f", fourPlusTwo)
		for _, n := range a.nodes {
			n.set(func() { n.latency = 10 * time.Millisecond })
		}
		a.close(f)
		hidden := false
		for l := a.one.locate(f); l.Coding == nil; l = a.one.locate(f) {
			if l.Version > 1 && !l.Shared {
				if hidden = true; slices.ContainsFunc(l.Chain, func(r *pb.Replica) bool { return r.Address != "" }) {
					a.t.Fatalf("a writer could use %v", l)
				}
			}
			time.Sleep(5 * time.Millisecond)
		}
		if !hidden {
			a.t.Error("the seal was not observed")
		}
		// A writer at the old version learns what has happened, and may still commit.
		l := must[*pb.ChunkLocation](a.t)(a.one.api().ReportChainFailure(a.t.Context(), &pb.ReportChainFailureRequest{
			Caller: a.one.asks(), Inode: f.Attr.Inode, Chunk: f.Chunk.Chunk, Version: 1,
		}))
		if a.one.commitFirst(f); l.Coding == nil || !l.Shared {
			a.t.Errorf("the reported chain was replaced by %v", l)
		}
	})
}

func TestOnlyIdleChunksAreEncoded(t *testing.T) {
	t.Run("after", func(t *testing.T) {
		inArchive(t, 6, Config{}, func(a archive) {
			p := fourPlusTwo
			p.After = time.Minute
			f := a.written("f", p)
			a.close(f)
			for range 11 { // changes of the file that are not writes do not count
				time.Sleep(5 * time.Second)
				must[*pb.AttrReply](a.t)(a.one.api().SetAttr(a.t.Context(), &pb.SetAttrRequest{Caller: a.one.changes(), Inode: f.Attr.Inode, Mode: new(uint32(0o600))}))
			}
			early := a.form(f)
			if time.Sleep(8 * time.Second); early != "3 replicas" || a.form(f) != "4+2" {
				a.t.Errorf("%s after 55 s, %s after 63 s", early, a.form(f))
			}
		})
	})
	t.Run("open without leases", func(t *testing.T) {
		inArchive(t, 6, Config{}, func(a archive) {
			f := a.written("f", fourPlusTwo)
			if time.Sleep(time.Minute); a.chunk(f).Version != 1 {
				a.t.Errorf("sealed: %+v", a.chunk(f))
			}
		})
	})
	t.Run("open with a lease", func(t *testing.T) {
		inArchive(t, 6, withLeases, func(a archive) {
			f, began := a.written("f", fourPlusTwo), time.Now()
			recall := a.one.recall()
			if idle := time.Since(began); idle < 30*time.Second || a.chunk(f).Version != 1 {
				a.t.Fatalf("recalled after %v: %+v", idle, a.chunk(f))
			}
			a.one.commitFirst(f) // it had dirty data
			a.one.answers(recall)
			if time.Sleep(25 * time.Second); a.chunk(f).Version != 1 {
				a.t.Fatalf("sealed although it was just written: %+v", a.chunk(f))
			}
			a.await(f, "4+2")
		})
	})
}

func TestEncodingDoesNotCostAnExpiredSessionItsWork(t *testing.T) {
	inArchive(t, 6, withLeases, func(a archive) {
		f := a.written("f", fourPlusTwo)
		change := a.one.lookup(1, "f").Attr.Change
		a.one.vanish()
		a.await(f, "4+2")
		again := a.connect(&pb.Hello{Leases: true})
		defer again.vanish()
		must[*pb.ReclaimReply](a.t)(pb.NewRecoveryClient(a.conn).Reclaim(a.t.Context(), &pb.ReclaimRequest{
			Caller: again.changes(), Expired: a.one.welcome.Session, Inode: f.Attr.Inode, Change: change, Chunks: []uint64{f.Chunk.Chunk},
		}))
		again.commitFirst(f)
	})
}

func TestEncodingWaitsForHosts(t *testing.T) {
	inArchive(t, 5, Config{}, func(a archive) {
		f := a.written("f", fourPlusTwo)
		a.close(f)
		time.Sleep(10 * time.Second)
		if s := a.status(); a.chunk(f).Version != 1 || s.Repair.Waiting != 0 || s.Policies.Converting.Chunks != 1 {
			a.t.Errorf("on five hosts: %+v, %v, %v", a.chunk(f), s.Repair, s.Policies)
		}
		a.addHost()
		a.await(f, "4+2")
	})
}

func TestFailedEncodingLeavesNoShards(t *testing.T) {
	inArchive(t, 6, Config{}, func(a archive) {
		f := a.written("f", fourPlusTwo)
		victim := a.nodes[5]
		victim.set(func() { victim.dropsShards = true })
		a.close(f)
		time.Sleep(15*time.Second + time.Second/2)
		if attempts := strings.Count(a.take(), "encode"); attempts < 2 || attempts > 5 || a.form(f) != "3 replicas" || !a.tidy() {
			a.t.Errorf("after %d attempts: %+v", attempts, a.chunk(f))
		}
		victim.set(func() { victim.dropsShards = false })
		a.await(f, "4+2")
	})
}

func TestWriteToACodedChunk(t *testing.T) {
	t.Run("sealed", func(t *testing.T) { writeToACodedChunk(t, false) })
	t.Run("reflinked", func(t *testing.T) { writeToACodedChunk(t, true) })
}

func writeToACodedChunk(t *testing.T, reflinked bool) {
	inArchive(t, 6, Config{}, func(a archive) {
		f := a.archived("f")
		if reflinked {
			other := a.written("copy", fourPlusTwo)
			must[*pb.CopyRangeReply](a.t)(a.one.copyRange(f, other))
			must[*pb.AttrReply](a.t)(a.one.api().SetAttr(a.t.Context(), &pb.SetAttrRequest{Caller: a.one.changes(), Inode: other.Attr.Inode, Size: new(uint64)}))
		}
		must[*pb.OpenReply](a.t)(a.one.api().Open(a.t.Context(), &pb.OpenRequest{Caller: a.one.changes(), Inode: f.Attr.Inode, Flags: 2}))
		for shard := range 2 {
			n, _ := a.holder(f, shard)
			n.kill()
			defer n.start()
		}
		clone := must[[]*pb.ChunkLocation](a.t)(a.one.assign(f, 1))[0]
		if clone.Shared || clone.Coding != nil || !clone.Committed || len(clone.Chain) != 3 || (clone.Chunk != f.Chunk.Chunk) != reflinked {
			a.t.Fatalf("a writer gets %v", clone)
		}
		for _, r := range clone.Chain {
			if got := a.node(r.Node).running(clone.Chunk); got.GetLength() != a.one.size || got.Version != clone.Version || r.Address == "" {
				a.t.Errorf("chunkserver %d has %v", r.Node, got)
			}
		}
		if got := a.status().Chunks.Coding; got.Decoded != 1 {
			a.t.Errorf("the status counts %v", got)
		}
		a.await(f, "3 replicas")
	})
}

// A writer does not wait for an encoding, and the late shards do not replace what it writes.
func TestWriteDuringEncoding(t *testing.T) {
	inArchive(t, 6, Config{}, func(a archive) {
		f, encoding, resume := a.written("f", fourPlusTwo), make(chan struct{}), make(chan struct{})
		for _, n := range a.nodes {
			n.set(func() {
				n.refuse = func(command *pb.NodeCommand) proto.Kind {
					if command.GetEncode() != nil {
						close(encoding)
						<-resume
					}
					return proto.OK
				}
			})
		}
		a.close(f)
		<-encoding
		must[*pb.OpenReply](a.t)(a.one.api().Open(a.t.Context(), &pb.OpenRequest{Caller: a.one.changes(), Inode: f.Attr.Inode, Flags: 2}))
		l := must[[]*pb.ChunkLocation](a.t)(a.one.assign(f, 1))[0]
		if close(resume); l.Shared || l.Chunk != f.Chunk.Chunk || show(l) != "3: 1 2 3" {
			a.t.Errorf("a writer gets %v", l)
		}
		time.Sleep(10 * time.Second)
		if c := a.chunk(f); c.Shared() || c.Coding != nil || !a.tidy() {
			a.t.Errorf("%+v after:\n%s", c, a.take())
		}
	})
}

func TestShardsAreRepaired(t *testing.T) {
	for name, test := range map[string]struct {
		harm func(a archive, n *fakeNode, shard *pb.ReplicaState)
		want string
	}{
		"corrupt": {func(_ archive, n *fakeNode, s *pb.ReplicaState) { s.Corrupt = true; n.hold(s, true) }, "rebuild"},
		"unclean": {func(_ archive, n *fakeNode, s *pb.ReplicaState) { s.Unclean = true; n.hold(s, true) }, "verify"},
		"unclean and wrong": {func(_ archive, n *fakeNode, s *pb.ReplicaState) {
			s.Unclean, s.Length = true, 7
			n.hold(s, true)
		}, "rebuild"},
		"unclean on a full disk": {func(_ archive, n *fakeNode, s *pb.ReplicaState) {
			s.Unclean = true
			n.set(func() { n.free = 0 })
			n.hold(s, true)
		}, "rebuild"},
		"accused": {func(a archive, n *fakeNode, s *pb.ReplicaState) {
			must[*pb.ReportCorruptReply](a.t)(a.one.api().ReportCorrupt(a.t.Context(), &pb.ReportCorruptRequest{
				Caller: a.one.asks(), Chunk: s.Chunk, Version: s.Version, Node: n.id,
			}))
		}, "verify"},
		"on a failed disk": {func(_ archive, n *fakeNode, s *pb.ReplicaState) { s.Failing = true; n.hold(s, true) }, "fetch"},
		"dead":             {func(_ archive, n *fakeNode, _ *pb.ReplicaState) { n.kill() }, "rebuild"},
		"decommissioned":   {func(a archive, n *fakeNode, _ *pb.ReplicaState) { a.startMove(pb.Move_MOVE_DECOMMISSION, n.id) }, "fetch"},
	} {
		t.Run(name, func(t *testing.T) {
			inArchive(t, 8, Config{}, func(a archive) {
				f := a.archived("f")
				a.take()
				for _, i := range []int{1, 4} {
					n, shard := a.holder(f, i)
					test.harm(a, n, shard)
				}
				time.Sleep(15 * time.Second)
				a.wantClean()
				text := a.take()
				if !strings.Contains(text, test.want+" shard 1 = ") || !strings.Contains(text, test.want+" shard 4 = ") ||
					strings.Count(text, " shard ") != 2 || strings.Contains(text, "as it is") || a.form(f) != "4+2" {
					a.t.Errorf("%s after:\n%s", a.form(f), text)
				}
				for _, n := range a.status().Nodes {
					if n.ToMove > 0 || n.Decommissioned && n.Chunks > 0 {
						a.t.Errorf("not emptied: %v", n)
					}
				}
			})
		})
	}
}

func TestAllShardsInDoubtAreVerified(t *testing.T) {
	inArchive(t, 6, Config{}, func(a archive) {
		f := a.archived("f")
		for i := range 6 {
			n, shard := a.holder(f, i)
			shard.Unclean = true
			n.hold(shard, false)
		}
		a.crash(1)
		for _, s := range (archive{a.cluster, a.connect(&pb.Hello{})}).locateOnce(f).Coding.Shards {
			if r := a.node(s.Replica.Node).running(s.Chunk); r.Unclean && s.Replica.Address != "" {
				a.t.Errorf("a client is sent to %v", r)
			}
		}
		time.Sleep(3 * time.Second) // still in safe mode, unless they were verified
		if !a.tidy() {
			a.t.Errorf("not verified:\n%s", a.take())
		}
	})
}

func (a archive) locateOnce(f *pb.CreateReply) *pb.ChunkLocation {
	defer a.one.vanish()
	return a.one.locate(f)
}

// Without a free host a rebuilt shard joins another, and moves on when the host is back.
func TestRebuildWithoutAFreeHost(t *testing.T) {
	inArchive(t, 6, Config{}, func(a archive) {
		f := a.archived("f")
		first, _ := a.holder(f, 0)
		second, _ := a.holder(f, 5)
		first.kill()
		second.kill()
		time.Sleep(20 * time.Second)
		lines, _ := a.fsck(false)
		holders := slices.Sorted(slices.Values(a.chunk(f).Coding.Nodes()))
		if s := a.status().Chunks; s.UnderReplicated != 0 || s.Misplaced != 1 || len(slices.Compact(holders)) != 4 ||
			len(lines) != 1 || !strings.HasPrefix(lines[0], "/f[0] FSCK_MISPLACED: shards share a host") {
			a.t.Errorf("%v; %q; %v", s, lines, a.chunk(f).Coding)
		}
		first.start()
		second.start()
		a.eventually("spread", func() bool { return a.status().Chunks.Misplaced == 0 && a.tidy() })
		a.wantClean()
	})
}

func TestFsckNamesFilesWithTooFewShards(t *testing.T) {
	inArchive(t, 6, Config{}, func(a archive) {
		f := a.archived("f")
		must[*pb.CopyRangeReply](a.t)(a.one.copyRange(f, a.written("copy", fourPlusTwo)))
		before := a.chunk(f).Coding.Nodes()
		for _, node := range before[:3] {
			a.node(uint32(node)).kill()
		}
		time.Sleep(30 * time.Second)
		lines, summary := a.fsck(false)
		slices.Sort(lines)
		const want = "[0] FSCK_LOST: 3 of 6 shards are good and 4 are needed: shard 0: chunkserver"
		if len(lines) != 2 || !strings.HasPrefix(lines[0], "/copy"+want) || !strings.HasPrefix(lines[1], "/f"+want) || summary.Chunks != 1 {
			a.t.Errorf("%q, %v", lines, summary)
		}
		if s := a.status().Chunks; s.Missing != 1 || s.Coding.Lost != 1 || !slices.Equal(before, a.chunk(f).Coding.Nodes()) {
			a.t.Errorf("%v; shards on %v", s, a.chunk(f).Coding.Nodes())
		}
		_, err := a.one.assign(f, 1)
		wantKind(a.t, err, proto.TooFewReplicas)
		for _, node := range before[:3] {
			a.node(uint32(node)).start()
		}
		a.eventually("whole", func() bool { return a.status().Chunks.Misplaced == 0 && a.tidy() })
		a.wantClean()
	})
}

func TestRebalancingMovesShards(t *testing.T) {
	inArchive(t, 6, Config{}, func(a archive) {
		var files []*pb.CreateReply
		for i := range 7 {
			files = append(files, a.written(fmt.Sprint("f", i), fourPlusTwo))
			a.close(files[i])
		}
		a.await(files[6], "4+2")
		added := a.addHost()
		for _, n := range a.nodes {
			n.set(func() { n.size = 5 * proto.DefaultChunkSize })
		}
		time.Sleep(4 * time.Second)
		a.startMove(pb.Move_MOVE_REBALANCE, 0)
		a.eventually("balanced", func() bool { return !a.status().Rebalancing && a.tidy() })
		if a.wantClean(); a.replicasOn(added) < 4 {
			a.t.Errorf("the new chunkserver has %d shards", a.replicasOn(added))
		}
	})
}
