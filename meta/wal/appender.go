package wal

import (
	"errors"
	"io/fs"
	"time"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/consensus"
)

// appendAll is the appender. It passes proposals to Raft only when the log has room for them and
// the previous batch is synced, so a full disk can still refuse them and batches grow with the load.
func (g *Group) appendAll() {
	defer close(g.appended)
	for closing := false; !syncx.IsClosed(g.failed); closing = syncx.IsClosed(g.hurry) {
		var batch []*proposal
		l := g.lead.Load()
		if l != nil && l.tenure.Sole() && g.appendAndApply(l) {
			continue
		}
		if l != nil {
			batch = l.queue.take()
		}
		err := g.flush()
		switch {
		case err != nil:
		case len(batch) > 0:
			err = g.appendBatch(l, batch)
		case closing:
			return
		default:
			err = g.awaitWork()
		}
		if err != nil {
			g.failLog(g.log.path, err)
		}
	}
}

// awaitWork also retries a full or slow disk, so that an idle log notices when it has recovered.
func (g *Group) awaitWork() error {
	var retry, probe <-chan time.Time
	if !g.full.since.IsZero() {
		retry = time.After(roomAgain)
	} else if wait, due := g.speed.nextProbe(); due {
		probe = time.After(wait)
	}
	var retryDue, probeDue bool
	<-g.appending
	select {
	case <-g.wake:
	case <-g.hurry:
	case <-retry:
		retryDue = true
	case <-probe:
		probeDue = true
	}
	g.appending <- struct{}{}
	switch {
	case syncx.IsClosed(g.failed): // a proposer may have met the failure (L9)
	case retryDue:
		_, err := g.tryRoom(g.full.bytes)
		return err
	case probeDue:
		return g.probe()
	}
	return nil
}

// appendNow does the work of an idle appender on a proposer's goroutine.
func (g *Group) appendNow(l *Leadership) {
	if !tryLock(g.appending) {
		syncx.Notify(g.wake)
		return
	}
	defer func() { <-g.appending }()
	g.appendAndApply(l)
	if _, slow := g.speed.nextProbe(); slow || !g.full.since.IsZero() || l.queue.isDue() {
		syncx.Notify(g.wake)
	}
}

// appendAndApply takes the due proposals of a sole voter from the queue to their answers, without
// waking another goroutine. It reports whether there were any. It leaves them unless they fit into
// the prepared space, because nothing is applied while it waits for the disk.
func (g *Group) appendAndApply(l *Leadership) bool {
	if !g.full.since.IsZero() || syncx.IsClosed(g.failed) {
		return false
	}
	batch := l.queue.takeWithin(g.log.room() - reserveOf(g.log.size))
	if len(batch) == 0 {
		return false
	}
	g.node.SetPolled(true)
	defer g.node.SetPolled(false)
	err := g.flush()
	if err == nil {
		err = g.appendBatch(l, batch)
	}
	if err != nil {
		g.failLog(g.log.path, err)
	}
	if !l.queue.isDue() && tryLock(g.applying) { // under load, applying overlaps the next sync
		g.applyCommitted()
		<-g.applying
	}
	return true
}

func tryLock(lock chan<- struct{}) bool {
	select {
	case lock <- struct{}{}:
		return true
	default:
		return false
	}
}

func (g *Group) appendBatch(l *Leadership, batch []*proposal) (err error) {
	for len(batch) > 0 {
		var count int
		if batch, count, err = g.admit(l, batch); err != nil || count == 0 {
			return err
		}
		records := make([]consensus.Record, count)
		for i, p := range batch[:count] {
			records[i] = p.record
		}
		first, ok := g.node.Propose(l.tenure, records)
		if !ok {
			return nil // Leadership.abort answers them
		}
		l.queue.number(batch[:count], first)
		g.admitted = sizeOf(batch[:count])
		if err := g.flush(); err != nil {
			return err
		}
		batch, g.admitted = batch[count:], 0
	}
	return nil
}

// flush makes durable whatever Raft asks for.
func (g *Group) flush() error {
	for w := g.node.TakeWrite(); w != nil; w = g.node.TakeWrite() {
		if err := g.write(w); err != nil {
			return err
		}
		g.node.Written(w)
	}
	return nil
}

// watchDisk lets the ticker see a disk that hangs.
func (g *Group) watchDisk(call func() error) error {
	g.busySince.Store(new(time.Now()))
	defer g.busySince.Store(nil)
	return call()
}

func (g *Group) write(w *consensus.Write) error {
	if w.NewVote {
		if err := g.updateMember(func(m *memberState) { m.term, m.vote = w.Term, w.Vote }); err != nil {
			return err
		}
		g.mu.Lock()
		g.status.Term = w.Term
		g.mu.Unlock()
	}
	if err := g.keepDiscarded(w.Discarded); err != nil {
		return err
	}
	if w.Snapshot != nil {
		if err := g.install(w.Snapshot); err != nil {
			return err
		}
	}
	if len(w.Records) == 0 {
		return nil
	}
	return g.writeRecords(w.Records)
}

func (g *Group) writeRecords(records []consensus.Record) error {
	durable, last := records[0].Index-1, records[len(records)-1].Index
	if durable < g.log.last {
		if err := g.watchDisk(func() error { return g.log.truncate(durable) }); err != nil {
			return err
		}
	}
	g.log.buffer = g.log.buffer[:0]
	for _, r := range records {
		g.log.buffer = appendRecord(g.log.buffer, stored(r), durable)
	}
	if bytes := int64(len(g.log.buffer)); bytes > g.admitted {
		if err := g.awaitRoom(bytes); err != nil {
			return err
		}
	}
	g.admitted = 0
	if err := g.appendWhenRoom(last); err != nil {
		return err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.status.LastIndex = last
	g.status.Batches++
	return nil
}

const deletedFault = "its log was deleted; take a backup, then replace or restore this master"

// noticeDeletion reports a log whose file is gone, although writes to it still succeed. It does not
// fail the log, because the memory of a sole master then holds the last copy of the state.
func (g *Group) noticeDeletion() {
	if _, err := g.opts.FS.Stat(g.log.path); errors.Is(err, fs.ErrNotExist) && !g.deleted.Swap(true) {
		g.opts.Logger.Error("this master is faulty: "+deletedFault, "file", g.log.path)
		g.node.ReportFault(deletedFault)
	}
}
