package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Faults in which masters run but disagree about who leads.

// electionTime is enough for a leader to step down, or for another to be elected.
const electionTime = 1100 * time.Millisecond

// splitMasters cuts links between masters. Clients and chunkservers still reach all of them.
func (r *round) splitMasters(random *rand.Rand) error {
	old, hit := r.group.leader(), r.minority(random)
	few, rest := namesOf(hit), namesOf(without(r.group.all, hit...))
	links := oneOf(random, bothWays(few, rest), bothWays(few, rest), oneWay(few, rest), oneWay(rest, few), nil)
	if links == nil {
		hit = r.group.members()
		all := oneWay(namesOf(hit), namesOf(hit))
		links = someOf(random, 1+random.IntN(len(all)), all)
	}
	return r.depose(random, old, func(lasts time.Duration) error {
		r.history.note("the links %v are cut, for %v", links, lasts)
		defer r.history.note("the masters reach each other")
		defer r.network.cut(links...)()
		return r.outlast(lasts, hit)
	})
}

// freezeLeader pauses the leader. It resumes in the worst order: first it serves the calls that
// have piled up, and only later do its timers fire and its peers' messages arrive.
func (r *round) freezeLeader(random *rand.Rand) error {
	if len(r.group.members()) == 1 {
		return nil // a resize came first
	}
	old := r.group.leader()
	self, clients := []string{old.name}, append([]string{"witness"}, r.chunkservers[:]...)
	clients = append(clients, r.clientHosts()...)
	return r.depose(random, old, func(lasts time.Duration) error {
		r.history.note("%s is frozen, for %v", old.name, lasts)
		defer r.history.note("%s has caught up with its timers and peers", old.name)
		defer old.stopTicks()()
		defer r.network.cut(bothWays(self, namesOf(without(r.group.all, old)))...)()
		resumeClock, resumeDisk, resumeClients := old.stopClock(), old.hangDisk(), r.network.cut(bothWays(self, clients)...)
		err := r.outlast(lasts, []*member{old})
		r.history.note("%s resumes", old.name)
		resumeClock()
		resumeDisk()
		resumeClients()
		time.Sleep(upTo(random, 500*time.Millisecond))
		return err
	})
}

// depose runs a fault that may replace a leader without its knowledge, with readers that can reach
// no other master: a witness without a session, and sometimes a client with leases and a cache.
func (r *round) depose(random *rand.Rand, old *member, fault func(lasts time.Duration) error) error {
	conn, err := grpc.NewClient("passthrough:///"+address(old.name), r.dialOptions("witness")...)
	if err != nil {
		return err
	}
	defer conn.Close()
	conn.Connect()
	time.Sleep(2 * longest)
	lasts, over := electionTime/2+upTo(random, oneOf(random, 2*time.Second, 2*time.Second, 6*time.Second)), make(chan struct{})
	var readers sync.WaitGroup
	if random.IntN(4) == 0 {
		reader, err := r.visitor("reader")
		if err != nil {
			return err
		}
		defer reader.close()
		lasts += oneOf(random, 0, leaseTime)
		if err := r.readSharedFiles(reader, &readers, lasts, over); err != nil {
			return err
		}
		r.history.note("%s reaches only %s", reader.process.host, old.name)
		mend := r.network.cut(bothWays([]string{reader.process.host}, namesOf(without(r.group.all, old)))...)
		readers.Go(func() { <-over; mend() })
	}
	ctx, cancel := context.WithCancel(context.Background())
	var stale error
	readers.Go(func() { stale = r.witness(ctx, old, pb.NewMasterClient(conn)) })
	err = fault(lasts)
	close(over)
	time.Sleep(2 * longest)
	cancel()
	readers.Wait()
	return errors.Join(err, stale)
}

// witness asks one master for files whose creation has been acknowledged. It may refuse or stay
// silent, but must not deny that they exist.
func (r *round) witness(ctx context.Context, old *member, master pb.MasterClient) error {
	for i := 0; i < 3 && sleep(ctx, time.Duration(i)*electionTime/2+time.Millisecond) == nil; i++ {
		f, err := r.createFile(r.mounts[0], 0)
		if err != nil {
			return err
		}
		if r.group.leader() != old && ctx.Err() == nil {
			r.history.count("reads sent to a deposed leader")
		}
		_, answer := master.GetAttr(ctx, &pb.GetAttrRequest{Caller: &pb.Caller{}, Inode: uint64(f.Inode())})
		if kind := proto.KindOf(proto.FromStatus(answer)); kind == proto.NotFound || kind == proto.Stale {
			return errors.Join(fmt.Errorf("%s gave a stale answer: %w", old.name, answer), f.Close())
		}
		if err := f.Close(); err != nil {
			return err
		}
	}
	return nil
}

// splitVote lets two halves of the group campaign, one after the other, for the deciding vote of a
// member that crashes in between. The first winner's records never reach that member, so only its
// stored vote keeps the term from having two leaders.
func (r *round) splitVote(random *rand.Rand) error {
	members := someOf(random, maxMasters, r.group.members())
	voter, self := members[0], namesOf(members[:1])
	halves := slices.Collect(slices.Chunk(namesOf(members[1:]), max(1, len(members)/2)))
	if len(halves) != 2 {
		return nil // the group is being resized
	}
	r.history.note("%v and %v compete for the vote of %s", halves[0], halves[1], voter.name)
	defer r.history.note("the masters reach each other")
	defer r.network.cut(bothWays(halves[0], halves[1])...)()
	admitFirst, admitSecond := r.network.cut(bothWays(halves[0], self)...), r.network.cut(bothWays(halves[1], self)...)
	defer admitSecond()
	time.Sleep(electionTime)
	resume := voter.stopTicks() // so that it does not campaign itself
	voted := make(chan func(), 1)
	var once sync.Once
	remove := voter.limits.beforeChanges(func(_ *process, name string) {
		if path.Base(name) == "member" {
			once.Do(func() { voted <- r.network.cut(oneWay(halves[0], self)...) })
		}
	})
	admitFirst()
	var mend func()
	select {
	case mend = <-voted:
		r.history.count("crashes after a vote")
	case <-time.After(2 * electionTime):
		once.Do(func() { voted <- func() {} })
		mend = <-voted
	}
	defer mend()
	remove()
	time.Sleep(upTo(random, longest))
	r.history.note("%s is reset", voter.name)
	resume()
	voter.lose(random.Uint64())
	voter.power(random)
	admitSecond()
	time.Sleep(upTo(random, 3*electionTime))
	return nil
}
