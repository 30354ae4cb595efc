package wal

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/distrifs/distrifs/meta/internal/event"
)

const (
	defaultEvery = 10 * time.Minute
	// retryAfter is how long after a failed checkpoint none is tried of itself.
	retryAfter = time.Minute
)

// checkpointAll is the checkpointer.
func (g *Group) checkpointAll() {
	var tick <-chan time.Time // nil: never
	if g.opts.CheckpointEvery >= 0 {
		ticker := time.NewTicker(cmp.Or(g.opts.CheckpointEvery, defaultEvery))
		defer ticker.Stop()
		tick = ticker.C
	}
	var failed time.Time
	for {
		var asked chan error
		select {
		case <-g.quit:
			return
		case asked = <-g.requests:
		case <-tick:
			if g.opts.CheckpointEvery == 0 && !g.worthwhile() {
				continue
			}
		case <-g.kick:
			if !g.due() || !failed.IsZero() && time.Since(failed) < retryAfter {
				continue
			}
		}
		err := g.takeCheckpoint()
		failed = time.Time{}
		if err != nil {
			failed = time.Now()
			g.opts.Logger.Error("checkpoint failed; the log keeps growing until one succeeds", "dir", g.opts.Dir, "error", err)
		}
		g.mu.Lock()
		g.status.CheckpointError = err
		g.mu.Unlock()
		if asked != nil {
			asked <- err
		}
	}
}

// due says whether enough was logged. A large checkpoint is worth more log: to
// replay that much takes no longer than to load it.
func (g *Group) due() bool {
	s := g.Status()
	return s.LogBytes >= max(g.opts.CheckpointBytes, s.CheckpointSize/2)
}

// worthwhile says whether the default timer takes a checkpoint. A large one waits for a sixteenth of
// its size in log, so that the disk's wear follows the changes and not the size of the state.
func (g *Group) worthwhile() bool {
	s := g.Status()
	return s.CheckpointSize <= g.opts.CheckpointBytes || s.LogBytes >= s.CheckpointSize/16 || s.CheckpointError != nil
}

// takeCheckpoint writes a checkpoint of what is applied by now and removes what
// it makes superfluous.
func (g *Group) takeCheckpoint() error {
	g.files <- struct{}{}
	defer func() { <-g.files }()
	var id checkpointID
	var snapshot Snapshot
	var logBytes int64 // since the checkpoint before
	if err := g.betweenRecords(func() (err error) {
		id, logBytes = checkpointID{g.applied.Load(), g.appliedTerm, g.Identity().Group}, g.Status().LogBytes
		if id.index > g.newest.index && id.index <= g.Status().LastIndex { // beyond it after a failed install
			snapshot, err = g.machine.Snapshot()
		}
		return err
	}); err != nil {
		return fmt.Errorf("snapshot after record %d: %w", id.index, err)
	}
	if snapshot == nil {
		return nil
	}
	defer snapshot.Release()
	began := time.Now()
	length, err := writeCheckpoint(g.opts.FS, filepath.Join(g.opts.Dir, checkpointName(id.index)+temporary), id, snapshot, g.pacer())
	if err != nil {
		return err
	}
	g.older, g.newest = g.newest.index, checkpointInfo{id.index, length}
	g.setRetention()
	g.mu.Lock()
	g.status.CheckpointIndex, g.status.CheckpointSize = id.index, length
	g.status.CheckpointTime = began
	g.status.LogBytes -= logBytes
	g.mu.Unlock()
	event.Routine(g.opts.Logger, "checkpoint taken", "index", id.index, "bytes", length, "took", time.Since(began))
	return g.clean()
}

// setRetention keeps enough log in memory for other members to cover the transfer and load of a
// snapshot, which are many times faster than logging.
func (g *Group) setRetention() {
	g.node.SetRetention(cmp.Or(g.opts.RetainBytes, max(g.opts.retention(), g.newest.length/8)))
}

// clean removes the checkpoints before the two newest, and the log that the older of these does not
// need. With a single checkpoint all of the log stays. So does what a recent discarded tail follows.
func (g *Group) clean() error {
	if g.older == 0 {
		return nil
	}
	found, err := listFolder(g.opts.FS, g.opts.Dir)
	if err != nil {
		return err
	}
	base := min(g.older, found.baseOfDiscarded(g.newest.index))
	for _, index := range found.checkpoints {
		if index < g.older && index != base {
			if err := g.opts.FS.Remove(filepath.Join(g.opts.Dir, checkpointName(index))); err != nil {
				return err
			}
		}
	}
	return errors.Join(g.log.trim(base), g.opts.FS.SyncDir(g.opts.Dir))
}

// pacer makes a function that waits so that no more than the rate is written
// (L16), until the group hurries.
func (g *Group) pacer() func(n int) {
	if g.opts.CheckpointRate < 0 {
		return func(int) {}
	}
	began, total := time.Now(), int64(0)
	return func(n int) {
		total += int64(n)
		ahead := time.Duration(float64(total)/float64(g.opts.CheckpointRate)*float64(time.Second)) - time.Since(began)
		if ahead < time.Millisecond {
			return
		}
		timer := time.NewTimer(ahead)
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-g.hurry:
		}
	}
}
