package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Faults in which masters stop working and return with their directories.

var masterEpisodes = map[fault]func(*round, *rand.Rand) error{
	crashes: (*round).crashMasters, hosts: (*round).loseHost, restarts: (*round).restartMasters,
	transfers: (*round).transferLeadership, badDisks: (*round).breakDisk, lags: (*round).letMemberLag,
	splits: (*round).splitMasters, freezes: (*round).freezeLeader, votes: (*round).splitVote,
	wipes: (*round).wipeMember, resizes: (*round).resize, replaces: (*round).replaceMember,
	slowLogs: (*round).slowMasterDisks, firewalls: (*round).cutLeaderOff,
}

// undisturbed reports whether the group has spare members and this round has only one fault that
// can keep a member from working.
func (r *round) undisturbed() bool {
	count := 0
	for _, f := range r.faults {
		if f.hitsMasters() || f == fullLogs || f == staleMasters {
			count++
		}
	}
	return count == 1 && !r.master && len(r.group.members()) >= 3
}

// outlast waits while a fault is in force. If that leaves a majority, it stays in force until the
// cluster has made a durable change.
func (r *round) outlast(lasts time.Duration, hit []*member) error {
	over := time.After(lasts)
	defer func() { <-over }()
	if !r.undisturbed() || 2*len(hit) >= len(r.group.members()) {
		return nil
	}
	if _, err := r.storeFile(r.mounts[0], run{100, 1}); err != nil {
		return fmt.Errorf("the cluster does not continue without %v: %w", namesOf(hit), err)
	}
	r.history.count("faults that a majority had to outlast")
	return r.holder.verify(r.mounts[0])
}

// oneMember is the leader more often than any other.
func (r *round) oneMember(random *rand.Rand) *member {
	return oneOf(random, r.group.leader(), oneOf(random, r.group.members()...))
}

// minority returns the largest one, or the only member.
func (r *round) minority(random *rand.Rand) []*member {
	first, members := r.oneMember(random), r.group.members()
	return append(someOf(random, max(0, (len(members)-3)/2), without(members, first)), first)
}

func (r *round) crashMasters(random *rand.Rand) (err error) {
	for i := random.IntN(3); i >= 0 && err == nil; i-- {
		members := r.group.members()
		victims := oneOf(random, []*member{r.group.leader()}, r.minority(random), r.minority(random), members)
		how, lasts := oneOf(random, "killed", "without power", "without power in the middle of a write"), faultTime(random)
		r.history.note("%v are %s, for %v", namesOf(victims), how, lasts)
		var down sync.WaitGroup
		for _, m := range victims {
			switch seed, changes := random.Uint64(), 1+random.Int32N(6); how {
			case "killed":
				m.kill()
			case "without power":
				m.lose(seed)
			default:
				down.Go(func() { r.interrupt(m, "", changes, seed, "writes") })
			}
		}
		r.keepBusy()
		down.Wait()
		err = r.outlast(lasts, victims)
		for _, m := range victims {
			time.Sleep(upTo(random, 300*time.Millisecond))
			if r.history.note("%s is back", m.name); how == "killed" {
				m.start()
			} else {
				m.power(random)
			}
		}
		time.Sleep(upTo(random, time.Second))
		if lasts > 5*time.Second { // or calls would time out
			break
		}
	}
	return err
}

// keepBusy starts a few changes, so that a fault finds records on their way.
func (r *round) keepBusy() {
	r.ends.Go(func() {
		if err := r.growLog(1000); err != nil {
			r.history.violate(fmt.Errorf("change an attribute: %w", err))
		}
	})
}

// interrupt is loseAt, and counts the hits.
func (r *round) interrupt(m *member, prefix string, changes int32, seed uint64, what string) {
	if m.loseAt(prefix, changes, 2*time.Second, seed) {
		r.history.count(what + " interrupted by power loss")
	}
	r.history.note("%s has lost its power", m.name)
}

// loseHost takes the power from the leader, a chunkserver and a client that has synced a file and
// is still writing another. The client does not return.
func (r *round) loseHost(random *rand.Rand) error {
	local, err := r.visitor("local")
	if err != nil {
		return err
	}
	synced := run{1 + random.Int64N(6000), 1}
	ino, err := r.storeFile(local, synced)
	if err != nil {
		return errors.Join(err, local.close())
	}
	if f, err := r.createFile(local, 0); err != nil || writeRun(f, synced, 0) != nil {
		return errors.Join(errors.New("cannot write a second file"), err, local.close())
	}
	time.Sleep(upTo(random, oneOf(random, time.Millisecond, time.Second)))
	master, chunkserver, lasts := r.group.leader(), oneOf(random, r.victims...), faultTime(random)
	r.history.note("%s, %s and %s lose their power, for %v", master.name, chunkserver.name, local.process.host, lasts)
	local.lose(r.cluster)
	master.lose(random.Uint64())
	chunkserver.lose(random.Uint64())
	err = r.outlast(lasts, []*member{master})
	r.history.note("%s and %s have power", master.name, chunkserver.name)
	master.power(random)
	chunkserver.power(random)
	return errors.Join(err, r.mounts[0].expect(ino, content{synced}))
}

// restartMasters restarts the leader or, as an upgrade does, all members in turn.
func (r *round) restartMasters(random *rand.Rand) (err error) {
	members := r.group.members()
	for _, m := range oneOf(random, []*member{r.group.leader()}, someOf(random, len(members), members)) {
		r.history.note("%s is stopped", m.name)
		if stopErr := m.shutDown(); stopErr != nil && r.undisturbed() && !slices.Contains(r.faults, pauses) {
			err = errors.Join(err, fmt.Errorf("stop %s: %w", m.name, stopErr))
		}
		time.Sleep(upTo(random, 500*time.Millisecond))
		r.history.note("%s starts", m.name)
		m.start()
		time.Sleep(upTo(random, time.Second))
	}
	return err
}

func (r *round) transferLeadership(random *rand.Rand) error {
	for range 1 + random.IntN(3) {
		to := oneOf(random, r.group.members()...)
		r.history.note("the operator transfers the leadership to %s", to.name)
		err := r.administer(5*time.Second, func(ctx context.Context, conn *leader.Conn) error {
			_, err := pb.NewMastersClient(conn).Transfer(ctx, &pb.TransferLeaderRequest{Address: address(to.name)})
			return proto.FromStatus(err)
		})
		if err != nil && r.undisturbed() {
			return fmt.Errorf("transfer to %s: %w", to.name, err)
		}
		time.Sleep(upTo(random, time.Second))
	}
	return nil
}

// breakDisk has one member's disk fill up, fail or hang.
func (r *round) breakDisk(random *rand.Rand) (err error) {
	m, how, lasts := r.oneMember(random), oneOf(random, "is full", "fails", "hangs"), faultTime(random)
	r.history.note("the disk of %s %s, for %v", m.name, how, lasts)
	cure := m.freeDisk
	switch how {
	case "is full":
		// Only a leader that has no successor may refuse changes.
		if !r.undisturbed() || slices.Contains(r.faults, pauses) {
			r.mayRefuse.Add(1)
			defer r.after(refusalDelay, func() { r.mayRefuse.Add(-1) })
		}
		m.fillDisk()
		filled := make(chan error, 1)
		go func() { filled <- r.exhaustLog() }()
		defer func() { err = errors.Join(err, <-filled) }()
		lasts += time.Second
	case "fails":
		op := oneOf(random, disk.OpWrite, disk.OpSync, disk.OpSync, disk.OpRename, disk.OpSyncDir)
		cure = m.inject(disk.Fault{Op: op, Err: syscall.EIO, After: random.IntN(3), Partial: coin(random)})
	case "hangs":
		cure = m.hangDisk()
	}
	r.keepBusy()
	err = r.outlast(lasts, []*member{m})
	if how == "hangs" && coin(random) { // it may have sent records that it never stored
		r.history.note("%s is reset", m.name)
		m.lose(random.Uint64())
		m.power(random)
	}
	r.history.note("the disk of %s is cured", m.name)
	cure()
	return err
}

// letMemberLag keeps a member down while more is logged than the others retain.
func (r *round) letMemberLag(random *rand.Rand) error {
	m := r.oneMember(random)
	r.history.note("%s is killed, to fall behind", m.name)
	m.kill()
	logged := make(chan error, 1)
	go func() { logged <- r.growLog(r.retainBytes + 4<<10) }()
	time.Sleep(time.Second + upTo(random, time.Second))
	r.history.note("%s starts", m.name)
	r.interruptSnapshot(random, m, m.start)
	return <-logged
}

// interruptSnapshot calls start, and mostly cuts the power while the member receives a snapshot.
func (r *round) interruptSnapshot(random *rand.Rand, m *member, start func()) {
	time.AfterFunc(time.Nanosecond, start) // once the trap is set
	for range oneOf(random, 0, 1, 1, 2) {
		r.interrupt(m, "incoming", 1+random.Int32N(26), random.Uint64(), "snapshots")
		time.Sleep(upTo(random, 100*time.Millisecond))
		m.power(random)
	}
	time.Sleep(time.Millisecond)
}
