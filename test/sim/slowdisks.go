package sim

import (
	"fmt"
	"math/rand/v2"
	"path"
	"slices"
	"sync"
	"time"
)

// diskSpeed makes a machine's syncs slow.
//
// A chunkserver syncs while it holds mutexes, and sleeping there would stop fake time. Its sync
// therefore returns at once, and what it sends to anybody but a master leaves only when that sync
// would have ended. Its probe of the disk holds no mutex, and does wait.
type diskSpeed struct {
	mu       sync.Mutex
	syncTime time.Duration
	deferred bool      // as for a chunkserver
	busy     time.Time // until the last deferred sync ends
}

func (s *diskSpeed) set(syncTime time.Duration, deferred bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.syncTime, s.deferred = syncTime, deferred
}

// sync is change for a call that makes something durable.
func (p *process) sync(name string, call func() error) error {
	s := &p.limits.speed
	s.mu.Lock()
	wait := s.syncTime
	if s.deferred && path.Base(name) != "probe" {
		s.busy, wait = time.Now().Add(wait), 0
	}
	s.mu.Unlock()
	if wait > 0 {
		select {
		case <-time.After(wait):
		case <-p.killed:
		}
	}
	return p.change(name, call)
}

// backlog is how long what the process sends now has to wait for its disk.
func (p *process) backlog() time.Duration {
	if p == nil || p.limits == nil {
		return 0
	}
	s := &p.limits.speed
	s.mu.Lock()
	defer s.mu.Unlock()
	return max(0, time.Until(s.busy))
}

func slowSyncTime(random *rand.Rand) time.Duration {
	return 100*time.Millisecond + upTo(random, oneOf(random, 200*time.Millisecond, 600*time.Millisecond, 1100*time.Millisecond))
}

// slowChunkserverDisks slows the disks of the round's victims, sometimes until they are avoided.
func (r *round) slowChunkserverDisks(random *rand.Rand) error {
	lasts := time.Second + upTo(random, oneOf(random, 5*time.Second, 40*time.Second, 2*time.Minute))
	for _, m := range r.victims {
		by := slowSyncTime(random)
		r.history.note("each sync on %s takes %v, for %v", m.name, by, lasts)
		m.limits.speed.set(by, true)
		defer m.limits.speed.set(0, false)
	}
	time.Sleep(lasts)
	return nil
}

// slowMasterDisks slows the disks of a minority or of all masters. If nothing else happens to them,
// the cluster must make changes meanwhile, also after losing its leader, and a slow leader must
// give way to a fast majority.
func (r *round) slowMasterDisks(random *rand.Rand) error {
	all, by := r.group.members(), slowSyncTime(random)
	hit := oneOf(random, r.minority(random), all)
	r.history.note("each sync on %v takes %v", namesOf(hit), by)
	defer r.history.note("the disks of %v are fast again", namesOf(hit))
	for _, m := range hit {
		m.limits.speed.set(by, false)
		defer m.limits.speed.set(0, false)
	}
	r.keepBusy()
	time.Sleep(faultTime(random))
	if !r.undisturbed() {
		return nil
	}
	if len(hit) == len(all) {
		old := r.group.leader()
		r.history.note("%s is killed", old.name)
		old.kill()
		defer old.start()
		r.history.count("elections on slow disks")
		return r.outlast(0, nil)
	}
	return r.awaitHandover(hit, "slow leaders replaced")
}

// cutLeaderOff lets only the other masters reach the leader. If nothing else happens, it must hand
// over; other faults could keep the clients from the other masters too.
func (r *round) cutLeaderOff(random *rand.Rand) error {
	old, peers := r.group.leader(), slices.Concat(r.chunkservers[:], r.clientHosts())
	r.history.note("only masters reach %s", old.name)
	defer r.history.note("everybody reaches %s", old.name)
	defer r.network.cut(bothWays([]string{old.name}, peers)...)()
	if !r.undisturbed() { // without a successor, a longer cut would rightly cost the clients their leases
		time.Sleep(upTo(random, leaseTime/2))
		return nil
	}
	if len(r.faults) > 1 {
		time.Sleep(faultTime(random))
		return nil
	}
	return r.awaitHandover([]*member{old}, "unreachable leaders replaced")
}

// awaitHandover makes changes until none of the given members leads.
func (r *round) awaitHandover(unfit []*member, counted string) error {
	if !slices.Contains(unfit, r.group.leader()) {
		return nil
	}
	for began := time.Now(); slices.Contains(unfit, r.group.leader()); time.Sleep(time.Second) {
		if time.Since(began) > healTime {
			return fmt.Errorf("%s still leads", r.group.leader().name)
		}
		if err := r.outlast(0, nil); err != nil {
			return err
		}
	}
	r.history.count(counted)
	return nil
}
