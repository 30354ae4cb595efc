package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Faults that change the members or their directories. They take turns, as an operator would.

// resize grows or shrinks the group to another of the sizes 1, 3 and 5.
func (r *round) resize(random *rand.Rand) error {
	defer r.group.takeTurn()()
	members, size := r.group.members(), 3
	if len(members) == 3 {
		size = oneOf(random, 1, 1, 5)
	} else if random.IntN(4) == 0 {
		size = 6 - len(members)
	}
	r.history.note("the operator resizes the group from %d to %d", len(members), size)
	r.history.count(fmt.Sprintf("resizes from %d to %d", len(members), size))
	if size > len(members) && coin(random) {
		r.interruptChange(fork(random))
	}
	var joins sync.WaitGroup
	for _, m := range someOf(random, max(0, size-len(members)), without(r.group.all, members...)) {
		own := fork(random)
		joins.Go(func() { r.join(own, m) })
		time.Sleep(upTo(random, 500*time.Millisecond))
	}
	joins.Wait()
	for len(r.group.members()) > size {
		m := oneOf(random, r.group.members()...)
		if coin(random) {
			r.interruptChange(fork(random))
		}
		if err := r.remove(m); err != nil {
			return err
		}
		time.Sleep(upTo(random, oneOf(random, time.Millisecond, time.Second)))
		m.kill()
	}
	return r.awaitMasters()
}

// replaceMember adds a master at another address, and then removes one. A full group does it the
// other way round, at the same address.
func (r *round) replaceMember(random *rand.Rand) error {
	if slices.Contains(r.faults, resizes) {
		return nil // the two could remove every master that a paused or revoked client knows
	}
	defer r.group.takeTurn()()
	members := r.group.members()
	old := oneOf(random, r.group.leader(), oneOf(random, members...))
	if !slices.Contains(members, old) { // it led last, and has been removed
		old = members[0]
	}
	r.history.note("the operator replaces %s", old.name)
	r.history.count("members replaced")
	spare := without(r.group.all, members...)
	if len(spare) > 0 {
		r.join(random, oneOf(random, spare...))
		if err := r.awaitMasters(); err != nil {
			return err
		}
	}
	if err := r.remove(old); err != nil {
		return err
	}
	time.Sleep(upTo(random, oneOf(random, time.Millisecond, time.Second)))
	if old.kill(); len(spare) == 0 {
		r.join(random, old)
	}
	return r.awaitMasters()
}

// interruptChange has a member lose power while it stores the next membership, or a vote.
func (r *round) interruptChange(random *rand.Rand) {
	m := r.oneMember(random)
	r.ends.Go(func() {
		r.interrupt(m, "member", 1+random.Int32N(4), random.Uint64(), "changes of membership or vote")
		time.Sleep(upTo(random, time.Second))
		m.power(random)
	})
}

// join starts a member that is down on an empty disk.
func (r *round) join(random *rand.Rand, m *member) {
	r.history.note("%s joins with an empty disk", m.name)
	if _, err := os.Stat(auth.File(r.dirOf(m.name), auth.RoleMaster)); m.removed.Swap(false) && r.credentials != "" && err == nil {
		if _, err := r.enroll(r.keys.tools, m.name, auth.RoleMaster, nil); err != nil {
			r.history.violate(err)
		}
	}
	if coin(random) {
		r.group.add(m)
		return
	}
	r.interruptSnapshot(random, m, func() { r.group.add(m) })
}

func (r *round) remove(m *member) error {
	r.history.note("the operator removes %s", m.name)
	m.mayRetire.Store(true)
	err := r.administer(healTime, func(ctx context.Context, conn *leader.Conn) error {
		_, err := pb.NewMastersClient(conn).Remove(ctx, &pb.RemoveMasterRequest{Address: address(m.name)})
		if err = proto.FromStatus(err); proto.KindOf(err) == proto.NotFound { // the first reply was lost
			return nil
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("remove %s: %w", m.name, err)
	}
	m.removed.Store(true)
	r.group.drop(m)
	return nil
}

// wipeMember replaces a member's disk. The operator may remove it first, or leave that to Join.
func (r *round) wipeMember(random *rand.Rand) error {
	defer r.group.takeTurn()()
	if len(r.group.members()) == 1 {
		return nil // a resize came first
	}
	m := oneOf(random, r.group.members()...)
	r.history.note("%s loses its disk", m.name)
	r.history.count("members wiped")
	m.kill()
	time.Sleep(upTo(random, 2*time.Second))
	if random.IntN(3) == 0 {
		if err := r.remove(m); err != nil {
			return err
		}
	}
	r.join(random, m)
	return r.awaitMasters()
}

// rollBackMember restarts a member from an older copy of its directory. It must either catch up or
// refuse to take part, and is then replaced. The others first commit something without it: no
// protocol survives a member that forgets what only it and the leader had.
func (r *round) rollBackMember(random *rand.Rand) error {
	m, operator, newer := oneOf(random, r.group.members()...), r.mounts[0], run{5000, 1}
	older := m.copyDisk(random.Uint64())
	r.history.note("the directory of %s is copied", m.name)
	ino, err := r.storeFile(operator, newer)
	if err != nil {
		return err
	}
	time.Sleep(upTo(random, 3*time.Second))
	r.history.note("%s is killed", m.name)
	m.kill()
	_, err = r.storeFile(operator, newer)
	r.history.note("%s starts from the copy", m.name)
	m.mayRetire.Store(true)
	m.restoreDisk(older)
	m.start()
	if err != nil {
		return err
	}
	if err := r.administer(healTime, func(ctx context.Context, conn *leader.Conn) error {
		if m.retired.Load() {
			return nil
		}
		return r.hasCaughtUp(ctx, conn, m)
	}); err != nil {
		return fmt.Errorf("%s neither catches up nor refuses: %w", m.name, err)
	}
	if m.retired.Load() {
		r.history.count("older copies refused")
		m.kill()
		r.join(random, m)
	} else {
		r.history.count("older copies caught up")
		m.mayRetire.Store(false)
	}
	if err := r.awaitMasters(); err != nil {
		return err
	}
	return operator.expect(ino, content{newer})
}

// hasCaughtUp proves it by making the member the leader, because lag is what the leader remembers.
func (r *round) hasCaughtUp(ctx context.Context, conn *leader.Conn, m *member) error {
	_, err := pb.NewMastersClient(conn).Transfer(ctx, &pb.TransferLeaderRequest{Address: address(m.name)})
	return proto.FromStatus(err)
}
