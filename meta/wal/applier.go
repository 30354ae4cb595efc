package wal

import (
	"io"
	"path/filepath"

	"github.com/cespare/xxhash/v2"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/consensus"
	"github.com/distrifs/distrifs/proto"
)

// Pinner is an optional interface of a Machine. A restarted member of a group applies its log only
// as far as the stored commit index, and the rest once it has a leader. That index is stored before
// a pinned command is applied, so the command's effect is there at every later start.
type Pinner interface {
	// Pinned reports whether electing a leader may depend on commands with this op code.
	Pinned(op uint8) bool
}

// applyAll is the applier.
func (g *Group) applyAll() {
	for appended := g.appended; ; {
		select {
		case <-g.applyDue:
			g.applyThen(func() {})
		case call := <-g.calls:
			g.applyThen(call)
		case <-appended:
			g.applyThen(g.node.Stop)
			if l := g.lead.Load(); l != nil {
				l.abort()
			}
			appended = nil
			close(g.drained)
		case <-g.quit:
			return
		}
	}
}

func (g *Group) applyThen(call func()) {
	g.applying <- struct{}{}
	defer func() { <-g.applying }()
	g.applyCommitted()
	call()
}

// betweenRecords runs call on the applier, once that has applied all that is committed.
func (g *Group) betweenRecords(call func() error) error {
	done := make(chan error, 1)
	select {
	case g.calls <- func() { done <- call() }:
		return <-done
	case <-g.quit:
		return errClosed
	}
}

func (g *Group) applyCommitted() {
	for !g.halted {
		c := g.node.TakeCommitted()
		if c == nil {
			return
		}
		var bytes int64
		for _, r := range c.Records {
			bytes += storedSize(r)
		}
		g.mu.Lock()
		g.status.LogBytes += bytes
		logged := g.status.LogBytes
		g.mu.Unlock()
		for _, r := range c.Records {
			if g.apply(r); g.halted {
				g.node.Stop()
				return
			}
		}
		g.sharePosition()
		g.node.Applied(c)
		g.committed.Store(g.applied.Load())
		g.nudge(logged)
	}
}

// apply carries out a record and answers its proposal, if it has one here.
func (g *Group) apply(r consensus.Record) {
	var result any
	switch r.Kind {
	case consensus.Command:
		if g.pin(r); g.halted {
			return
		}
		result = g.machine.Apply(stored(r))
		if err, refused := result.(error); refused && g.opts.Replicated {
			// Continuing without the record would give this member a state of its own.
			g.opts.Logger.Error("cannot apply a committed record", "index", r.Index, "op", r.Op, "error", err)
			g.halted = true
			g.fail(err)
		}
	case consensus.Change:
		g.applyChange(r)
	case consensus.Audit:
		g.audit(r.Index)
	case consensus.Empty: // also what Raft makes of a Change that follows another too closely
		result = proto.E(proto.Unavailable, "change the masters", "", "another change is in progress")
	}
	if g.halted {
		return
	}
	g.appliedTerm = r.Term
	g.applied.Store(r.Index)
	if l := g.lead.Load(); l != nil && l.tenure.Term == r.Term {
		err, _ := result.(error)
		l.queue.applied(r.Index, result, err)
	}
}

func (g *Group) pin(r consensus.Record) {
	pinner, ok := g.machine.(Pinner)
	if m := g.member.Load(); !ok || m == nil || r.Index <= m.commit || !pinner.Pinned(r.Op) {
		return
	}
	if err := g.updateMember(func(m *memberState) { m.commit = max(m.commit, r.Index) }); err != nil {
		g.halted = true
		g.failLog(filepath.Join(g.opts.Dir, memberName), err)
	}
}

func (g *Group) applyChange(r consensus.Record) {
	next, member := r.Membership(), g.member.Load()
	if next.Index <= member.members.Index {
		return
	}
	if _, stays := next.Find(member.Self); !stays {
		g.halted = true
		g.Retire(consensus.ErrRemoved)
		return
	}
	if err := g.updateMember(func(m *memberState) { m.members, m.commit = next, r.Index }); err != nil {
		g.halted = true
		g.failLog(filepath.Join(g.opts.Dir, memberName), err)
		return
	}
	g.node.ApplyChange(r)
}

// audit hashes the state in the background, unless it is still hashing an earlier one.
func (g *Group) audit(index uint64) {
	select {
	case g.auditing <- struct{}{}:
	default:
		return
	}
	snapshot, err := g.machine.Snapshot()
	g.running.Go(func() {
		defer func() { <-g.auditing }()
		digest := xxhash.New()
		if err == nil {
			_, err = snapshot.WriteTo(untilClosed{digest, g.quit})
			snapshot.Release()
		}
		if err == nil {
			g.Retire(g.node.Audited(index, digest.Sum64()))
		} else if !syncx.IsClosed(g.quit) {
			g.opts.Logger.Warn("cannot hash the state", "index", index, "error", err)
		}
	})
}

// untilClosed keeps Close from waiting for the hash of a large state.
type untilClosed struct {
	io.Writer
	quit <-chan struct{}
}

func (w untilClosed) Write(p []byte) (int, error) {
	if syncx.IsClosed(w.quit) {
		return 0, errClosed
	}
	return w.Writer.Write(p)
}

// nudge wakes the goroutines that have work after records were applied.
func (g *Group) nudge(logged int64) {
	if logged >= g.opts.CheckpointBytes {
		syncx.Notify(g.kick)
	}
	if m := g.member.Load(); m != nil && g.committed.Load() > m.commit {
		syncx.Notify(g.commitDue)
	}
}
