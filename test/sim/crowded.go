package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path"
	"time"

	"github.com/distrifs/distrifs/internal/storedbackup"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A crowded disk reports that it is nearly full. Its reserve is far more than the workers write.
const (
	crowdedDisk    = 1 << 30
	crowdedReserve = crowdedDisk / 10
	// bookkeeping is what a chunkserver may write beside replicas, such as its index.
	bookkeeping = 64 << 10
)

func (m *machine) usedBytes() uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	total, free, _ := m.disk.Usage("/") // fails only by injection
	return total - free
}

// backupBytes is the size of the stored backups. They may use the reserve, because a nearly full
// cluster must outlast its masters too.
func (c *cluster) backupBytes(m *machine) (n uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, dir := range c.dataDirs() {
		entries, _ := m.disk.ReadDir(path.Join(dir, storedbackup.Dir)) // it may not exist
		for _, e := range entries {
			if info, err := e.Info(); err == nil {
				n += uint64(info.Size())
			}
		}
	}
	return n
}

// crowd leaves each chunkserver its reserve and less than that many bytes more, until lift.
func (c *cluster) crowd(random *rand.Rand, spare uint64) (lift func()) {
	c.history.note("the disks are nearly full")
	for _, m := range c.chunks {
		m.limits.usable.Store(m.usedBytes() + crowdedReserve + random.Uint64N(spare))
	}
	time.Sleep(heartbeatsArrive)
	return func() {
		c.history.note("the disks have space again")
		for _, m := range c.chunks {
			m.limits.usable.Store(0)
		}
		time.Sleep(heartbeatsArrive)
	}
}

// crowdDisks is the episode of the fault "crowd": the round's other faults find little space.
func (r *round) crowdDisks(random *rand.Rand) error {
	defer r.crowd(random, 2*chunkSize)()
	time.Sleep(upTo(random, 20*time.Second))
	return nil
}

// checkReserve runs while no client writes. A chunkserver of a nearly full cluster dies or is
// drained, and the copies must leave the others their reserves. It returns how many were paused.
func (c *cluster) checkReserve(operator *mount, random *rand.Rand) (paused uint64, err error) {
	ctx := context.Background()
	f, err := c.createFile(operator, 0)
	if err == nil {
		err = errors.Join(writeSynced(f, run{8 * chunkSize, 1}, 0), f.Close())
	}
	for _, m := range c.mounts {
		err = errors.Join(err, m.client.Sync(ctx))
	}
	if err != nil {
		return 0, err
	}
	backups := map[*machine]uint64{}
	for _, m := range c.chunks {
		backups[m] = c.backupBytes(m)
	}
	lift := c.crowd(random, 3*chunkSize/2)
	victim, node := oneOf(random, c.chunks...), 1+random.Uint32N(chunkServers)
	undo := func() error { return c.operate(pb.Move_MOVE_DECOMMISSION, node, false) }
	if coin(random) {
		c.history.note("%s is killed", victim.name)
		victim.kill()
		undo = func() error { victim.start(); return nil }
	} else if err := c.operate(pb.Move_MOVE_DECOMMISSION, node, true); err != nil && proto.KindOf(err) != proto.Busy {
		return 0, err
	}
	for range 30 {
		time.Sleep(time.Second)
		for _, m := range c.chunks {
			if free := m.limits.usable.Load() - m.usedBytes() + c.backupBytes(m) - backups[m]; free < crowdedReserve-bookkeeping {
				err = fmt.Errorf("background work took %d bytes of the reserve of %s", crowdedReserve-free, m.name)
			}
		}
	}
	status, statusErr := operator.client.Status(ctx)
	err = errors.Join(err, statusErr, undo())
	lift()
	return status.GetRepair().GetPaused(), errors.Join(err, c.healed(operator, false))
}
