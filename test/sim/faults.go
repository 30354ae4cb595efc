package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"
)

// fault is a kind of what may happen.
type fault string

const (
	breaks fault = "break" // connections break, with what is on its way
	slows  fault = "slow"  // messages are late
	parts  fault = "part"  // hosts cannot reach each other, in one direction or both
	mtus   fault = "mtu"   // a chunkserver loses large packets, in one direction or both
	kills  fault = "kill"  // processes die
	powers fault = "power" // machines lose their power
	flips  fault = "flip"  // bits of replicas flip
	sick   fault = "sick"  // disks fail calls, until the disk is cured and its chunkserver restarted

	remounts     fault = "remount"   // a filesystem shuts down, and is mounted again without a reboot
	crowds       fault = "crowd"     // all chunkservers are nearly full
	pauses       fault = "pause"     // a client is unreachable, up to beyond its session timeout
	fullLogs     fault = "full"      // the master's disk is full
	staleMasters fault = "stale"     // the master is started from an old copy of its directory
	clones       fault = "clone"     // a copy of a chunkserver's directory runs at another address
	rollbacks    fault = "rollback"  // a chunkserver restarts from an old copy of its directory
	descriptors  fault = "emfile"    // servers run out of file descriptors
	rebalances   fault = "rebalance" // the operator rebalances, or decommissions for a while
	drains       fault = "drain"     // the operator drains one of a chunkserver's two disks for a while, or it hangs
	slowDisks    fault = "slowdisk"  // chunkservers' disks take long to sync

	reserves fault = "reserve" // a client calls fallocate; at the end, all disks are full and it writes
	trashes  fault = "trash"   // a tree is removed and restored, and a file is made immutable
	trims    fault = "trim"    // a file is truncated, and grows again as the master frees its tail
	rewrites fault = "rewrite" // two clients in turn overwrite data that is still waiting to be sent
	workers  fault = "worker"  // a mount's worker hands over, or crashes and is replaced
	caches   fault = "cache"   // a file in a disk cache is overwritten, also by a writer that dies
	quotas   fault = "quota"   // two clients race towards a new quota

	snapshots fault = "snapshot" // the operator takes, deletes and restores snapshots while two clients take turns to write

	// Faults of a cluster with racks and storage policies.
	policies fault = "policy" // the policy of the archive changes, and writes race with conversions
	racks    fault = "rack"   // a whole rack loses power

	// Faults of a group of masters.
	crashes   fault = "crash"    // the leader, a minority or all are killed or lose power
	hosts     fault = "host"     // the leader, a chunkserver and a client lose power together
	restarts  fault = "restart"  // members are stopped in order and started again
	transfers fault = "transfer" // the operator moves the leadership
	splits    fault = "split"    // members cannot reach each other, in one direction or both
	freezes   fault = "freeze"   // the leader is paused beyond its lease
	votes     fault = "vote"     // a member loses power between the requests of two candidates
	badDisks  fault = "disk"     // one member's disk is full, fails or hangs
	lags      fault = "lag"      // a member misses so much that it needs a snapshot
	wipes     fault = "wipe"     // a member loses its disk and joins again
	resizes   fault = "resize"   // the group grows or shrinks
	replaces  fault = "replace"  // a member makes way for one at another address

	slowLogs  fault = "slowlog"  // the disks of a minority or of all take long to sync
	firewalls fault = "firewall" // only the other masters reach the leader

	// Faults of a secure cluster.
	rotations   fault = "rotate"   // the CA is replaced
	revocations fault = "revoke"   // a client is revoked while it writes
	strangers   fault = "stranger" // a process without valid credentials keeps calling
	exports     fault = "export"   // directories are exported while they are in use
	conversions fault = "convert"  // the cluster starts open, and is secured in the first round

	// blackouts are power losses of more machines than the cluster survives without losing
	// what was not synced: one at most, at the end of a run.
	blackouts fault = "blackout"
)

// takesAway tells whether a fault takes away what was written.
func (f fault) takesAway() bool {
	return f == powers || f == remounts || f == flips || f == sick || f == clones || f == rollbacks || f == hosts || f == racks
}

var (
	// masterFaults can happen to any number of masters, groupFaults only to several.
	masterFaults = []fault{crashes, hosts, restarts, resizes, slowLogs}
	groupFaults  = []fault{transfers, splits, freezes, votes, badDisks, lags, wipes, replaces, firewalls}

	securityFaults = []fault{rotations, revocations, strangers, exports}
)

func (f fault) hitsMasters() bool {
	return slices.Contains(masterFaults, f) || slices.Contains(groupFaults, f)
}

func (f fault) needsSecurity() bool { return f == conversions || slices.Contains(securityFaults, f) }

var allFaults = slices.Concat([]fault{
	breaks, slows, parts, mtus, kills, powers, flips, sick, blackouts,
	remounts, crowds, pauses, fullLogs, staleMasters, clones, rollbacks, descriptors, rebalances, policies, racks,
	quotas, reserves, trashes, slowDisks, snapshots, workers, trims, caches, drains, rewrites,
}, masterFaults, groupFaults, securityFaults, []fault{conversions})

// parseFaults reads a list of faults; "all" is all of them, "none" none.
func parseFaults(list string) (faults []fault, err error) {
	switch list {
	case "all":
		return allFaults, nil
	case "none":
		return nil, nil
	}
	for name := range strings.SplitSeq(list, ",") {
		if !slices.Contains(allFaults, fault(name)) {
			return nil, fmt.Errorf("no fault %q: there are %v, all and none", name, allFaults)
		}
		faults = append(faults, fault(name))
	}
	return faults, nil
}

// round is some time in which faults happen, to some chunkservers, and to the master. A later round
// begins when the cluster has healed from it: what it promises to survive are r-1
// chunkservers at a time, not all of them one after the other before it had time.
type round struct {
	*cluster
	load    *workload
	begun   []fault // see episode
	random  *rand.Rand
	faults  []fault
	victims []*machine // chunkservers
	master  bool       // the leader and another member are victims too
	other   *member
	ends    sync.WaitGroup
}

// clientSilence is how long a client does not reach the master at most: one that is silent for the
// lease time loses its session, and then applications see errors, as they are promised.
const clientSilence = 2 * time.Second

// newRound picks what will happen. What takes away bytes that were written and not
// synced happens to fewer chunkservers than there are replicas. Of a flipped bit nobody knows
// before somebody reads it, so where there are any nothing is ever taken away from others.
func (c *cluster) newRound(load *workload, of []fault) *round {
	r := &round{cluster: c, load: load, random: rand.New(rand.NewPCG(c.random.Uint64(), 0)), master: c.random.IntN(3) == 0}
	members := c.group.members()
	r.other = oneOf(c.random, members...)
	r.faults = someOf(c.random, 1+c.random.IntN(4), slices.DeleteFunc(slices.Clone(of), func(f fault) bool {
		return f.hitsMasters() || f.needsSecurity() || f == policies || f == snapshots || f == drains || f == racks && !c.racks
	}))
	if c.archive != nil && slices.Contains(of, policies) && c.random.IntN(4) > 0 {
		r.faults = append(r.faults, policies)
	}
	if slices.Contains(of, snapshots) && (len(r.faults) == 0 || coin(c.random)) {
		r.faults = append(r.faults, snapshots)
	}
	if c.hasFeatures() && slices.Contains(of, rebalances) && !slices.Contains(r.faults, rebalances) && c.random.IntN(4) == 0 {
		r.faults = append(r.faults, rebalances)
	}
	if c.twoDisks && slices.Contains(of, drains) && (len(r.faults) == 0 || coin(c.random)) {
		r.faults = append(r.faults, drains)
	}
	stale := slices.Contains(r.faults, staleMasters)
	count, kinds := oneOf(c.random, 1, 1, 2, 3), slices.Concat(masterFaults, groupFaults)
	if len(members) == 1 {
		if count, kinds = oneOf(c.random, 0, 0, 1), masterFaults; stale {
			count = 0
		}
	}
	kinds = slices.DeleteFunc(slices.Clone(kinds), func(f fault) bool { return !slices.Contains(of, f) })
	r.faults = append(r.faults, someOf(c.random, count, kinds)...)
	if c.credentials != "" {
		r.faults = append(r.faults, c.pickSecurityFaults(of)...)
	}
	victims := slices.Clone(c.chunks)
	most := len(victims)
	// A master learns that its directory is stale from the chunkservers that reach it at its start.
	r.master = r.master && (!stale || len(members) > 1)
	if slices.ContainsFunc(r.faults, fault.takesAway) || stale {
		most = replicas - 1
		if slices.Contains(of, flips) {
			victims = victims[:most]
		}
	}
	c.random.Shuffle(len(victims), func(i, j int) { victims[i], victims[j] = victims[j], victims[i] })
	r.victims = victims[:1+c.random.IntN(most)]
	if slices.Contains(r.faults, racks) {
		r.victims = c.rack(c.random.IntN(rackCount))
	}
	return r
}

// run has faults happen, and undoes them.
func (r *round) run() {
	r.history.note("a round of %v begins, to %s", r.faults, r.names())
	plan := slices.Clone(r.faults)
	for range min(len(plan), r.random.IntN(3)) {
		plan = append(plan, oneOf(r.random, r.faults...))
	}
	for i, f := range someOf(r.random, len(plan), plan) {
		gap := time.Second
		if slices.ContainsFunc(r.begun, func(f fault) bool { return !f.hitsMasters() }) { // reach their later steps too
			gap = oneOf(r.random, time.Second, leaseTime)
		}
		if i > 0 {
			time.Sleep(upTo(r.random, gap))
		}
		r.happen(f)
	}
	r.ends.Wait()
	r.network.healAll()
	r.history.note("the round ends")
}

func (r *round) names() string {
	return strings.Join(machineNames(r.machines()), ", ")
}

// machines that something may happen to.
func (r *round) machines() []*machine {
	if r.master {
		return append(slices.Clone(r.victims), r.group.leader().machine, r.other.machine)
	}
	return r.victims
}

// happen has a fault happen, and end after a while.
func (r *round) happen(f fault) {
	m := r.machines()[r.random.IntN(len(r.machines()))]
	lasts := faultTime(r.random)
	switch f {
	case kills:
		r.history.note("%s is killed, for %v", m.name, lasts)
		m.kill()
		r.after(lasts, func() { r.history.note("%s starts", m.name); m.start() })
	case powers:
		r.history.note("%s loses its power, for %v", m.name, lasts)
		m.lose(r.random.Uint64())
		random := rand.New(rand.NewPCG(r.random.Uint64(), 0))
		r.after(lasts, func() { r.history.note("%s has power", m.name); m.power(random) })
	case remounts:
		m = oneOf(r.random, r.victims...)
		r.history.note("the filesystem of %s shuts down, for %v", m.name, lasts)
		m.remount(r.random.Uint64())
		r.after(lasts, func() { r.history.note("%s starts", m.name); m.start() })
	case flips:
		m = r.victims[r.random.IntN(len(r.victims))]
		r.flipped.Store(true)
		r.history.note("a bit flips on %s, in %q", m.name, m.flipBit(r.random))
	case sick:
		m = r.victims[r.random.IntN(len(r.victims))]
		f, cure := m.sicken(r.random)
		r.history.note("on %s each %s fails: %v, for %v", m.name, f.Op, f.Err, lasts)
		r.after(lasts, func() {
			cure()
			r.history.note("the disk of %s is cured", m.name)
			m.kill()
			m.start()
		})
	case descriptors:
		for _, m := range r.machines() {
			r.history.note("%s has no file descriptors, for %v", m.name, lasts)
			m.limits.noDescriptors.Add(1)
			r.after(lasts, func() { m.limits.noDescriptors.Add(-1) })
		}
	case crowds:
		r.episode(f, r.crowdDisks)
	case mtus:
		r.episode(f, r.wrongMTU)
	case pauses:
		r.episode(f, r.pauseClient)
	case fullLogs:
		r.episode(f, r.fillLog)
	case staleMasters:
		r.episode(f, r.startStaleMaster)
	case clones:
		r.episode(f, r.cloneChunkserver)
	case rollbacks:
		r.episode(f, r.rollBackChunkserver)
	case rebalances:
		r.episode(f, r.moveReplicas)
	case drains:
		r.episode(f, r.drainDisk)
	case quotas:
		r.episode(f, r.fillQuota)
	case workers:
		r.episode(f, r.replaceWorkers)
	case trashes:
		r.episode(f, r.useTrash)
	case trims:
		r.episode(f, r.cutAndRegrow)
	case rewrites:
		r.episode(f, r.rewriteInBursts)
	case caches:
		r.episode(f, r.overwriteCachedFile)
	case reserves:
		r.episode(f, r.reserveSpace)
	case snapshots:
		r.episode(f, r.takeSnapshots)
	case slowDisks:
		r.episode(f, r.slowChunkserverDisks)
	case policies:
		r.episode(f, r.archive.work)
	case racks:
		r.episode(f, r.loseRack)
	case rotations, revocations, strangers, exports, conversions:
		r.episode(f, func(random *rand.Rand) error { return securityEpisodes[f](r, random) })
	case breaks, slows, parts:
		l := r.link(m)
		if r.group.has(m.name) && !(r.group.has(l.from) && r.group.has(l.to)) {
			lasts = min(lasts, clientSilence)
		}
		r.onLink(f, l, lasts)
	default:
		r.episode(f, func(random *rand.Rand) error {
			return errors.Join(masterEpisodes[f](r, random), r.holder.verify(r.mounts[0]))
		})
	}
}

func faultTime(random *rand.Rand) time.Duration {
	return upTo(random, oneOf(random, time.Second, time.Second, 15*time.Second))
}

// episode starts a fault of several steps, which runs beside the round's other faults and
// returns what it finds violated. A round has at most one of each kind.
func (r *round) episode(f fault, run func(*rand.Rand) error) {
	if slices.Contains(r.begun, f) {
		return
	}
	r.begun = append(r.begun, f)
	random := fork(r.random)
	r.ends.Go(func() {
		if err := run(random); err != nil {
			r.history.violate(fmt.Errorf("%s: %w", f, err))
		}
	})
}

// link is one that has a victim at one end. At the other is anybody whom nothing is
// promised without.
func (r *round) link(m *machine) link {
	peers := []string{r.group.leader().name, r.other.name}
	for _, other := range r.chunks {
		peers = append(peers, other.name)
	}
	peers = append(peers, r.clientHosts()...)
	peer := peers[r.random.IntN(len(peers))]
	if peer == m.name || r.group.has(m.name) && slices.ContainsFunc(r.chunks, func(c *machine) bool { return c.name == peer }) {
		peer = r.mounts[0].process.host
	}
	if r.random.IntN(2) == 0 {
		return link{m.name, peer}
	}
	return link{peer, m.name}
}

// onLink has a fault of the network happen.
func (r *round) onLink(f fault, l link, lasts time.Duration) {
	back := link{l.to, l.from}
	switch f {
	case breaks:
		r.history.note("connections of %s and %s break", l.from, l.to)
		r.network.breakSome(r.random, l)
		r.network.breakSome(r.random, back)
	case slows:
		by := time.Duration(r.random.Int64N(int64(time.Second)))
		r.history.note("%s to %s is slow by %v, for %v", l.from, l.to, by, lasts)
		r.network.slowDown(l, by)
		r.after(lasts, func() { r.network.heal(l) })
	case parts:
		both := r.random.IntN(2) == 0
		r.history.note("%s cannot reach %s, for %v (the other way too: %v)", l.from, l.to, lasts, both)
		r.network.part(l)
		if both {
			r.network.part(back)
		}
		r.after(lasts, func() {
			r.history.note("%s can reach %s", l.from, l.to)
			r.network.heal(l)
			r.network.heal(back)
		})
	}
}

func (r *round) after(d time.Duration, end func()) {
	r.ends.Go(func() {
		time.Sleep(d)
		end()
	})
}

const healTime = 3 * time.Minute // from the last fault until nothing lacks

// healed waits until all chunkservers have told what they have now, and all chunks have all
// their replicas, and tells if they do not get them: of what its chunkservers have lost a
// master cannot know before. With losses there may be chunks that no replica is left of.
func (c *cluster) healed(operator *mount, losses bool) error {
	var was string
	for began := time.Now(); time.Since(began) < healTime; time.Sleep(time.Second) {
		status, err := operator.client.Status(context.Background())
		if err != nil {
			return fmt.Errorf("ask for status: %w", err)
		}
		s := status.Chunks
		alive := 0
		for _, n := range status.Nodes {
			if n.Alive && !n.Unreachable && !n.Reporting && time.Duration(n.LastHeardMs)*time.Millisecond < time.Since(began) {
				alive++
			}
		}
		corrupt := s.CorruptReplicas
		if s.Assigned > 0 {
			corrupt = 0 // chunks that were not committed are not repaired: their writers replace them
		}
		if losses && s.Missing > 0 {
			s.Missing, corrupt = 0, 0
		}
		masters := c.group.check(status.Masters)
		if alive == chunkServers && !status.SafeMode && s.UnderReplicated+s.Missing+corrupt == 0 && masters == nil {
			return nil
		}
		was = fmt.Sprintf("%d of %d chunkservers, safe mode %v, %v; masters: %v", alive, chunkServers, status.SafeMode, s, masters)
	}
	return fmt.Errorf("the cluster does not heal: %s", was)
}
