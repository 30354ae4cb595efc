package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Faults in which an operator starts a server from a copy of its directory.

// startStaleMaster replaces the master for a while by one that lacks a synced file. That one must
// store nothing, and afterwards the cluster must go on with the newest directory.
func (r *round) startStaleMaster(random *rand.Rand) error {
	defer r.group.takeTurn()()
	if len(r.group.members()) > 1 {
		return r.rollBackMember(random)
	}
	if slices.Contains(r.faults, resizes) {
		return nil // the round was planned for a group, and may keep the chunkservers away
	}
	master, operator := r.group.leader(), r.mounts[0]
	stale := r.newMember(master.name)
	stale.disk = master.copyDisk(random.Uint64())
	r.history.note("the master's directory is copied")
	newer := run{5000, 1}
	ino, err := r.storeFile(operator, newer)
	if err != nil {
		return err
	}
	time.Sleep(upTo(random, 8*time.Second))
	defer r.excludeMasterUsers()()
	lasts := time.Second + upTo(random, 14*time.Second)
	r.history.note("the master runs from the copy, for %v", lasts)
	master.kill()
	r.masterSwaps.Add(1)
	stale.start()
	ctx, cancel := context.WithTimeout(context.Background(), lasts)
	defer cancel()
	if m, refused := r.dial(ctx, r.uniqueName("newcomer"), lasts); refused == nil {
		context.AfterFunc(ctx, func() { m.process.kill() })
		r.ends.Go(func() {
			defer m.close()
			if _, err := r.storeFile(m, run{100, 2}); err == nil {
				r.history.violate(errors.New("a master with a stale directory stored a file"))
			}
		})
	}
	<-ctx.Done()
	r.history.note("the master runs from its newest directory")
	stale.kill()
	r.masterSwaps.Add(1)
	master.start()
	return errors.Join(stale.stop(), operator.expect(ino, content{newer}))
}

func (c *cluster) storeFile(m *mount, r run) (proto.InodeID, error) {
	f, err := c.createFile(m, 0)
	if err != nil {
		return 0, err
	}
	return f.Inode(), errors.Join(writeSynced(f, r, 0), f.Close())
}

// cloneChunkserver runs a copy of a chunkserver beside it. The copy may take the place only of an
// original that another fault has taken away.
func (r *round) cloneChunkserver(random *rand.Rand) error {
	original := oneOf(random, r.victims...)
	clone := r.machine(r.uniqueName("clone"), r.openChunkServer)
	clone.disk, clone.search = original.copyDisk(random.Uint64()), original.search
	r.history.note("%s is copied to %s", original.name, clone.name)
	time.Sleep(upTo(random, 3*time.Second))
	r.history.note("%s starts", clone.name)
	clone.start()
	time.Sleep(upTo(random, 15*time.Second))
	r.history.note("%s is removed", clone.name)
	clone.kill()
	status, err := r.mounts[0].client.Status(context.Background())
	ousted := slices.ContainsFunc(status.GetNodes(), func(n *pb.NodeStatus) bool { return n.Address == address(clone.name) })
	if ousted && len(r.faults) == 1 {
		err = fmt.Errorf("%s has ousted %s", clone.name, original.name)
	}
	if ousted { // the master took it for a move, and asks the operator for this restart
		original.kill()
		original.start()
	}
	return errors.Join(err, clone.stop())
}

// rollBackChunkserver restores a chunkserver from a snapshot that lacks a synced overwrite.
func (r *round) rollBackChunkserver(random *rand.Rand) error {
	m, operator, newer := oneOf(random, r.victims...), r.mounts[0], run{5000, 2}
	ino, err := r.storeFile(operator, run{newer.n, 1})
	if err != nil {
		return err
	}
	time.Sleep(upTo(random, 10*time.Second))
	r.history.note("the directory of %s is copied", m.name)
	snapshot := m.copyDisk(random.Uint64())
	err = operator.with(ino, unix.O_RDWR, func(f *client.File) error { return writeSynced(f, newer, 0) })
	if random.IntN(2) == 0 { // otherwise the incarnation has not advanced
		time.Sleep(upTo(random, 12*time.Second))
	}
	r.history.note("%s restarts from the copy", m.name)
	m.restoreDisk(snapshot)
	time.Sleep(upTo(random, 3*time.Second))
	return errors.Join(err, r.mounts[1].expect(ino, content{newer}))
}
