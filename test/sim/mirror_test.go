package sim

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/client/hooks"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/internal/tools/mirror"
	"github.com/distrifs/distrifs/internal/tools/treesync"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

var mirrorSeeds = flag.Int("mirrors", 2, "the number of seeds of TestMirrorSurvivesKills")

// site is a directory in one of two clusters.
type site struct {
	*scene
	user *client.Client
	path string
	name string
}

// twoSites runs a scene with a directory /v in one cluster, and no /copy in one with larger chunks.
func twoSites(t *testing.T, act func(a, b *site)) {
	stage(t, func(s *scene) {
		c := shape{chunkservers: layouts[0], chunkBytes: 2 * chunkSize}.start(2, s.c.log.With("site", "b"))
		defer c.stop()
		c.namesBehind = true
		far := &scene{s.T, c}
		a, b := &site{s, s.mount().client, "/v", "a:/v"}, &site{far, far.mount().client, "/copy", "b:/copy"}
		s.must(c.healed(c.mounts[0], false))
		s.must(a.user.MkdirAll(s.Context(), a.path, 0o755))
		act(a, b)
	})
}

func (s *site) at(path string) *site { return &site{s.scene, s.user, path, s.name[:2] + path} }

func (s *site) end() mirror.End { return mirror.End{Client: s.user, Path: s.path, Name: s.name} }

func (s *site) tree(snapshot string) string {
	s.Helper()
	if snapshot == "" {
		return s.describeTree(s.user, s.path)
	}
	return s.describeTree(s.user, s.path+"/.snapshots/"+snapshot)
}

func (s *site) snapshots() []*pb.SnapshotEntry {
	s.Helper()
	list, err := s.user.Snapshots(s.Context(), s.path, false)
	if proto.KindOf(err) != proto.NotFound {
		s.must(err)
	}
	return list.GetSnapshots()
}

// rounds lists the snapshots that are the results of rounds.
func (s *site) rounds() (names []string) {
	for _, entry := range s.snapshots() {
		if strings.HasPrefix(entry.Name, "mirror-2") {
			names = append(names, entry.Name)
		}
	}
	return names
}

// record returns nil if there is none.
func (s *site) record() *pb.Mirror {
	reply, _ := hooks.Mirror(s.user, s.path).Records(s.Context(), false)
	return append(reply.GetMirrors(), nil)[0]
}

// command is a run of 'distrifs mirror', which can be killed.
type command struct {
	cancel context.CancelFunc
	ended  chan struct{}
	err    error

	mu        sync.Mutex
	processes []*process
	dead      bool
}

func startCommand(run func(context.Context, *command) error) *command {
	ctx, cancel := context.WithCancel(context.Background())
	c := &command{cancel: cancel, ended: make(chan struct{})}
	go func() {
		defer close(c.ended)
		c.err = run(ctx, c)
	}()
	return c
}

// with connects as the command line does.
func (c *command) with(ctx context.Context, s *site, locks bool, use func(mirror.End) error) error {
	p := &process{host: s.c.uniqueName("mirror"), network: s.c.network}
	c.mu.Lock()
	c.processes = append(c.processes, p)
	p.dead.Store(c.dead)
	c.mu.Unlock()
	defer p.kill()
	opts := s.c.clientOptions(p, client.DefaultIOTimeout)
	opts.NoLeases, opts.NamesBehind, opts.PermissionsChecked, opts.KeepSetIDs, opts.Atime = !locks, locks, false, false, client.NoAtime
	connection, err := client.Dial(ctx, s.c.group.addresses(nil), opts)
	if err != nil {
		return err
	}
	defer connection.Close()
	return use(mirror.End{Client: connection, Path: s.path, Name: s.name})
}

func startMirror(from, to *site, opts mirror.Options) *command {
	return startCommand(func(ctx context.Context, c *command) error {
		return mirror.Run(ctx, func(ctx context.Context, use func(source, target mirror.End) error) error {
			return c.with(ctx, from, false, func(source mirror.End) error {
				return c.with(ctx, to, true, func(target mirror.End) error { return use(source, target) })
			})
		}, opts)
	})
}

func startPromotion(s *site, opts mirror.Options) *command {
	return startCommand(func(ctx context.Context, c *command) error {
		return c.with(ctx, s, true, func(target mirror.End) error { return second(mirror.Promote(ctx, target, opts)) })
	})
}

func (c *command) wait() error {
	<-c.ended
	c.cancel()
	return c.err
}

// kill is kill -9. What is left of the command ends unseen.
func (c *command) kill(s *site) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.dead = true
	for _, p := range c.processes {
		p.kill()
	}
	c.cancel()
	s.c.ghosts.Go(func() { <-c.ended })
}

// outlastSession cuts the command off from the masters of a site until its session has expired.
func (c *command) outlastSession(s *site) {
	part := func(parted bool) {
		c.mu.Lock()
		defer c.mu.Unlock()
		s.c.network.change(func() {
			for _, p := range c.processes {
				for _, m := range s.c.group.all {
					if p.network == s.c.network {
						s.c.network.parted[link{p.host, m.name}], s.c.network.parted[link{m.name, p.host}] = parted, parted
					}
				}
			}
		})
	}
	part(true)
	time.Sleep(leaseTime + 3*time.Second)
	part(false)
}

// mirrorOnce returns the completed rounds.
func mirrorOnce(from, to *site, opts mirror.Options) (rounds []mirror.Round, err error) {
	opts.Done = func(r mirror.Round) { rounds = append(rounds, r) }
	err = startMirror(from, to, opts).wait()
	return rounds, err
}

// catchUp mirrors once, checks the result, and returns the bytes sent.
func catchUp(from, to *site) (sent uint64) {
	from.Helper()
	rounds, err := mirrorOnce(from, to, mirror.Options{})
	from.must(err)
	for _, r := range rounds {
		sent += r.Sent
	}
	want := from.tree("")
	from.wantSameTree("the last round", to.tree(rounds[len(rounds)-1].Snapshot), want)
	from.wantSameTree("the live target", to.tree(""), want)
	return sent
}

func (s *site) growTo(masters int) {
	for _, m := range s.c.group.all[1:masters] {
		s.c.group.add(m)
		s.must(s.c.awaitMasters())
	}
}

func (s *site) killLeader() {
	leader := s.c.group.leader()
	leader.kill()
	time.Sleep(2 * time.Second)
	leader.start()
}

// cutPower loses what the chunkservers have not synced.
func (s *site) cutPower(random *rand.Rand) {
	for _, m := range s.c.chunks {
		m.lose(random.Uint64())
	}
	for _, m := range s.c.chunks {
		m.power(rand.New(rand.NewPCG(random.Uint64(), 0)))
	}
}

func (s *site) nestedVolumes() (paths []string) {
	list, err := s.user.Volumes(s.Context(), s.path, false)
	s.must(err)
	for _, v := range list {
		paths = append(paths, strings.TrimPrefix(string(v.Path), s.path))
	}
	return slices.Sorted(slices.Values(paths))
}

// mirrorHistory is one seed of TestMirrorSurvivesKills.
type mirrorHistory struct {
	from, to *site
	random   *rand.Rand
	trees    map[string]string // of the snapshots seen, by UUID
	sources  map[string]bool   // the trees of the sources' snapshots
	counts   map[string]int
}

// check compares the target's snapshots with those that the source has had.
func (h *mirrorHistory) check() {
	for _, s := range h.from.snapshots() {
		if h.trees[s.Uuid] == "" {
			h.trees[s.Uuid] = h.from.tree(s.Name)
		}
		h.sources[h.trees[s.Uuid]] = true
	}
	record := h.to.record()
	for _, s := range h.to.snapshots() {
		isRound := strings.HasPrefix(s.Name, "mirror-2")
		if h.trees[s.Uuid] == "" && (isRound || s.Id == record.GetBase()) {
			h.trees[s.Uuid] = h.to.tree(s.Name)
			h.counts["snapshots compared"]++
		}
		if s.Id == record.GetBase() && record.Role == pb.Mirror_TARGET {
			h.from.wantSameTree("the base "+s.Name, h.trees[s.Uuid], h.trees[record.SourceUuid])
		}
		if isRound && !h.sources[h.trees[s.Uuid]] {
			h.from.Fatalf("%s equals no snapshot of the source:\n%s", s.Name, h.trees[s.Uuid])
		}
	}
}

// strike hits a command, or a cluster under it, at a random moment after it has got its lock.
func (h *mirrorHistory) strike(start func(mirror.Options) *command) {
	working, resumed := make(chan struct{}), make(chan struct{})
	begin, hold := sync.OnceFunc(func() { close(working) }), make(chan struct{})
	var meter treesync.Meter
	c := start(mirror.Options{
		Meter: &meter, Keep: 3, Rate: oneOf[int64](h.random, 0, 2<<20), SaveEvery: oneOf(h.random, 5*time.Millisecond, 50*time.Millisecond, 0),
		Now: func() time.Time { begin(); return time.Now() },
		Done: func(r mirror.Round) {
			if r.Resumed { // the next round would delete the source's snapshot unseen
				close(resumed)
				<-hold
			}
		},
	})
	await := func(event <-chan struct{}) {
		select {
		case <-event:
		case <-c.ended:
		}
	}
	await(working)
	share := oneOf(h.random, 2, h.random.Float64(), h.random.Float64()) // of the names; 2: only time counts
	for left := h.random.IntN(oneOf(h.random, 200, 1000, 1000)); left > 0; left-- {
		if float64(meter.Names.Load()) > share*float64(meter.TotalNames.Load()) {
			left = min(left, 1+h.random.IntN(30))
		}
		time.Sleep(time.Millisecond)
	}
	fault := oneOf(h.random, "mirror", "mirror", "mirror", "source's leader", "target's leader", "all three", "target's power", "target's power", "mirror's session")
	if fault == "mirror" || fault == "all three" || fault == "target's power" && coin(h.random) {
		c.kill(h.to)
	}
	var leaders sync.WaitGroup
	if fault == "source's leader" || fault == "all three" {
		leaders.Go(h.from.killLeader)
	}
	if fault == "target's leader" || fault == "all three" {
		leaders.Go(h.to.killLeader)
	}
	if leaders.Wait(); fault == "target's power" {
		h.to.cutPower(h.random)
		h.to.must(h.to.c.healed(h.to.c.mounts[0], true))
	}
	if fault == "mirror's session" {
		c.outlastSession(h.to)
	}
	if await(resumed); strings.HasSuffix(fault, "leader") {
		select {
		case <-c.ended:
			h.from.must(c.err) // a failover is no reason to fail
		default:
		}
	}
	c.kill(h.to)
	close(hold)
	if h.counts["hit: "+fault]++; len(h.to.record().GetRound()) > 0 {
		h.counts["rounds left unfinished"]++
	}
	h.check()
}

// finish runs the mirror until the target is current.
func (h *mirrorHistory) finish() {
	h.from.must(startMirror(h.from, h.to, mirror.Options{Keep: 3, Done: func(mirror.Round) { h.check() }}).wait())
	h.from.wantSameTree("the live target", h.to.tree(""), h.from.tree(""))
}

// reverse promotes the target. The source may have gone on, and is made the target next.
func (h *mirrorHistory) reverse() {
	h.strike(func(opts mirror.Options) *command { return startPromotion(h.to, opts) })
	h.from.must(startPromotion(h.to, mirror.Options{}).wait())
	h.from.wantSameTree("the promoted target", h.to.tree(""), h.trees[h.to.record().SourceUuid])
	h.from, h.to = h.to, h.from
	h.counts["promotions"]++
}

// The property: whatever is killed and whenever, each snapshot of the target equals one of the source.
func TestMirrorSurvivesKills(t *testing.T) {
	testsize.Long(t)
	counts := map[string]int{}
	for seed := range uint64(*mirrorSeeds) {
		t.Run(fmt.Sprint("seed", seed+1), func(t *testing.T) {
			twoSites(t, func(a, b *site) {
				h := &mirrorHistory{a, b, rand.New(rand.NewPCG(seed, 56)), map[string]string{}, map[string]bool{}, counts}
				a.growTo(3)
				b.growTo(3)
				a.scramble(a.user, a.path, h.random, 80)
				for i := range 12 {
					if i%4 == 2 {
						h.from.demandComparison()
					}
					h.strike(func(opts mirror.Options) *command { return startMirror(h.from, h.to, opts) })
					h.from.scramble(h.from.user, h.from.path, h.random, h.random.IntN(40))
					// Failing back refuses to remove a volume that the target never got.
					if record := h.to.record(); h.random.IntN(5) == 0 && record.GetRole() == pb.Mirror_TARGET && record.Base != 0 && len(h.from.nestedVolumes()) == 1 {
						h.reverse()
					}
				}
				h.finish()
				if got, want := h.to.nestedVolumes(), h.from.nestedVolumes(); !slices.Equal(got, want) {
					a.Errorf("the target has the volumes %q, want %q", got, want)
				}
				a.must(second(mirror.Verify(a.Context(), h.from.end(), h.to.end(), &treesync.Meter{}, func(path, how string) { a.Errorf("verify: %q: %s", path, how) })))
				if held := slices.DeleteFunc(h.from.snapshots(), func(s *pb.SnapshotEntry) bool {
					return !strings.HasPrefix(s.Name, "mirror-to-") && !strings.HasPrefix(s.Name, "mirror-work-")
				}); len(held) != 1 || len(h.to.rounds()) > 3 {
					a.Errorf("the source is left with %v, and the target with %v", held, h.to.rounds())
				}
			})
		})
	}
	for _, what := range slices.Sorted(maps.Keys(counts)) {
		t.Log(what, counts[what])
	}
	if len(counts) > 0 && counts["rounds left unfinished"] == 0 {
		t.Error("no round was interrupted")
	}
}
