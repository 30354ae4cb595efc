package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"
)

const mountCount = 3

// simulate is one run on a new cluster: workers, one at each client, make so many calls, while
// faults happen; then one of them looks at everything, or
// all that was promised to be durable is looked at after a blackout.
func simulate(c *cluster, calls int, faults []fault, withFeatures bool) error {
	c.network.throttle(namesOf(c.group.all))
	for _, m := range c.group.all[1:c.masters] {
		c.group.add(m)
	}
	if err := c.awaitMasters(); err != nil {
		return err
	}
	operator, err := c.mount()
	if err != nil {
		return fmt.Errorf("mount: %w", err)
	}
	var load *workload
	var workers []*worker
	for i := range mountCount {
		m, err := c.mount()
		if err != nil {
			return fmt.Errorf("mount: %w", err)
		}
		if load == nil {
			if load, err = newWorkload(c, m); err != nil {
				return fmt.Errorf("make files: %w", err)
			}
		}
		if err := load.open(m); err != nil {
			return fmt.Errorf("open files: %w", err)
		}
		workers = append(workers, load.worker(i, m))
	}
	if c.holder, err = c.newHolder(c.mounts[1]); err != nil {
		return fmt.Errorf("lock an unlinked file: %w", err)
	}
	if err := c.healed(operator, false); err != nil { // all are there
		return err
	}
	if c.racks && slices.Contains(faults, policies) {
		if err := c.usePolicies(operator); err != nil {
			return fmt.Errorf("make an archive: %w", err)
		}
	}
	if slices.Contains(faults, quotas) && !withFeatures && c.random.IntN(3) == 0 {
		if err := c.limitAll(); err != nil {
			return fmt.Errorf("set a quota: %w", err)
		}
	}
	faults = c.chooseSnapshots(c.apart(faults))
	blackout := slices.Contains(faults, blackouts) && c.random.IntN(2) == 0
	faults = slices.DeleteFunc(slices.Clone(faults), func(f fault) bool { return f == blackouts })
	if c.background, err = c.startBackground(load, withFeatures); err != nil {
		return err
	}
	var ended atomic.Bool
	trouble := make(chan error, 1)
	go func() { trouble <- c.trouble(operator, load, faults, &ended) }()
	together(workers, calls)
	ended.Store(true)
	if err := errors.Join(<-trouble, c.background.stop()); err != nil {
		return err
	}
	if blackout {
		closed, err := c.syncClosedFiles(fork(c.random))
		if err != nil {
			return fmt.Errorf("sync closed files: %w", err)
		}
		for _, w := range workers {
			w.keepLog() // of which the master has not heard yet
		}
		if err := c.blackout(load, closed, len(workers)); err != nil {
			return err
		}
		return errors.Join(c.compareReplicas(), c.compareStates())
	}
	if err := c.checkPlacement(load, slices.Contains(faults, rebalances) && c.random.IntN(4) == 0); err != nil {
		return fmt.Errorf("placement: %w", err)
	}
	if slices.Contains(faults, crowds) && !slices.Contains(faults, flips) && c.random.IntN(4) == 0 { // a flip can leave a last copy
		if _, err := c.checkReserve(operator, fork(c.random)); err != nil {
			return fmt.Errorf("nearly full: %w", err)
		}
	}
	workers[c.random.IntN(mountCount)].lookAtAll()
	if err := errors.Join(c.compareReplicas(), c.useReservations(operator), c.verifySnapshots()); err != nil {
		return err
	}
	if err := c.archive.finish(c.random, slices.Contains(faults, flips)); err != nil {
		return err
	}
	if slices.Contains(faults, sick) && !c.flipped.Load() && c.random.IntN(3) == 0 {
		fault := oneOf(c.random, diskFaults...)
		if err := c.checkBrokenDisk(operator, fault, coin(c.random)); err != nil {
			return fmt.Errorf("a disk that %s: %w", fault.name, err)
		}
	}
	return c.compareStates()
}

// usePolicies makes an archive, and has one of the workers' files encoded whenever it is idle.
func (c *cluster) usePolicies(operator *mount) (err error) {
	choices := c.placeablePolicies()
	if c.archive, err = c.newArchive(operator, c.random, oneOf(c.random, choices[0], oneOf(c.random, choices...)), 2); err != nil {
		return err
	}
	if _, err = operator.client.SetPolicy(context.Background(), workPath+"/"+dataFiles[0], &choices[0], false); err == nil && coin(c.random) {
		_, err = c.archive.awaitPolicy(operator)
	}
	return err
}

// trouble has faults happen, round after round, until the workers have ended.
func (c *cluster) trouble(operator *mount, load *workload, faults []fault, ended *atomic.Bool) error {
	for len(faults) > 0 && !ended.Load() {
		time.Sleep(time.Duration(c.random.Int64N(int64(time.Second))))
		c.newRound(load, faults).runJudged()
		if err := c.healed(operator, false); err != nil {
			return err
		}
		if err := errors.Join(c.checkVerdict(), c.holder.verify(operator), c.archive.verify(operator), c.verifySnapshots()); err != nil {
			return err
		}
	}
	return nil
}

// chooseSnapshots leaves the fault out of a third of the runs, which have no write fence unless the
// features are on. In another third its snapshots are of the root, which ends the promises of fallocate.
func (c *cluster) chooseSnapshots(faults []fault) []fault {
	if !slices.Contains(faults, snapshots) {
		return faults
	}
	without := oneOf(c.random, "", reserves, snapshots)
	c.snapshotsOfRoot = without == reserves
	return slices.DeleteFunc(slices.Clone(faults), func(f fault) bool { return f == without })
}

// apart keeps power losses and flipped bits apart: together they can hit the same block of every
// replica, which leaves only a guess. outage_test.go combines them, in different blocks.
func (c *cluster) apart(faults []fault) []fault {
	if !slices.Contains(faults, flips) {
		return faults
	}
	noFlips := c.random.IntN(2) == 0
	return slices.DeleteFunc(slices.Clone(faults), func(f fault) bool {
		if noFlips {
			return f == flips
		}
		return f == powers || f == remounts || f == blackouts || f == clones || f == rollbacks || f == hosts || f == racks
	})
}
