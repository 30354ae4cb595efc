package cluster

import (
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/distrifs/distrifs/internal/auth"
)

// spares are a master and a chunkserver beyond those that a test has asked for, because leadership
// and chunks need somewhere to move. Before a test harms a server of either kind, the spare of that
// kind leaves, so that the fault has the effect that the test expects.
type spares struct {
	spareMaster, spareServer *Process // nil: there is none
	stopTransfers, stopMoves func()   // likewise
	masterOnce, serverOnce   sync.Once
	masterGone               atomic.Bool
	transferring             sync.Mutex // held during a transfer, and to suspend them
}

// spareDisk is half full, at no cost in space, so that rebalancing always has work.
const spareDisk = `truncate -s 32G disk.img; mkfs.ext4 -q -O ^has_journal -N 500000 disk.img
	mkdir disk; mount -o loop,noinit_itable,discard disk.img disk; fallocate -l 16G disk/ballast`

func (b *background) addSpares() {
	c := b.c
	if c.o.Network != nil || c.o.DiskBytes != 0 {
		return
	}
	if c.o.Masters == 0 {
		c.enroll("spare-master", auth.RoleMaster)
		args := slices.Concat(c.masterArgs(), []string{"--join", c.Master.Address, "--http", "none"})
		spare := c.server("spare-master", "distrifs-master", "", 0, args...)
		spare.Launch()
		c.WaitMasters(c.Master, spare)
		b.spareMaster = spare
	}
	if os.Geteuid() == 0 && c.o.Racks == 0 {
		c.Shell(c.Dir, spareDisk)
		c.disks = append(c.disks, c.Dir+"/disk")
		c.enroll("spare-chunkserver", auth.RoleChunkserver)
		b.spareServer = c.server("spare-chunkserver", "distrifs-chunkd", "", 0, "--master", c.MasterList(), "--host", "spare")
		b.spareServer.Args[1] = c.Dir + "/disk/chunks"
		b.spareServer.Launch()
		b.awaitSpare("is alive", func(alive bool, _ uint64) bool { return alive })
	}
}

func (b *background) awaitSpare(what string, done func(alive bool, chunks uint64) bool) {
	Until(b.c.t, JobLimit, "the spare chunkserver "+what, func() error {
		status, err := b.c.Status()
		for _, node := range status.GetNodes() {
			if node.Address == b.spareServer.Address && done(node.Alive, node.ToMove) {
				return nil
			}
		}
		return fmt.Errorf("%v: %v", err, status.GetNodes())
	})
}

// retireMaster also ends the transfers, so that the test can tell which master leads.
func (b *background) retireMaster() {
	b.masterOnce.Do(func() {
		if b.stopTransfers != nil {
			b.stopTransfers()
		}
		if spare := b.spareMaster; spare != nil {
			b.c.Tool("masters", "transfer", b.c.Master.Address).Must()
			b.c.Tool("masters", "remove", spare.Address).Must()
			b.masterGone.Store(true)
			spare.cleanUp()
		}
	})
}

// retireServer leaves the spare running without chunks, because a dead one would delay snapshots.
func (b *background) retireServer() {
	b.serverOnce.Do(func() {
		if b.spareServer != nil {
			b.stopMoves()
			if !slices.ContainsFunc(b.c.Masters, (*Process).Running) { // nothing could move its chunks
				return
			}
			b.transferring.Lock() // each leader restarts the grace period of unused chunks
			defer b.transferring.Unlock()
			b.c.Tool("policy", "set", "-r", ":/", "--default").Must()
			b.c.WaitPolicy(JobLimit, "/")
			Until(b.c.t, JobLimit, "no snapshot or clone has a policy that needs the spare", func() error {
				if out, err := b.c.Tool("decommission", b.spareServer.Address).Wait(JobLimit); err != nil {
					return fmt.Errorf("%w: %s", err, out)
				}
				return nil
			})
			b.awaitSpare("is empty", func(_ bool, chunks uint64) bool { return chunks == 0 })
		}
	})
}

// spareProcesses lists the spares, whether or not they have left.
func (b *background) spareProcesses() []*Process {
	if b == nil {
		return nil
	}
	return slices.DeleteFunc([]*Process{b.spareServer, b.spareMaster}, func(p *Process) bool { return p == nil })
}
