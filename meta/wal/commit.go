package wal

import (
	"path/filepath"
	"time"
)

const (
	commitEvery = time.Second
	// commitShare keeps the commit index from taking more than 1/commitShare of a slow disk's time.
	commitShare = 20
)

// saveCommits keeps the commit index in the member file. Raft does not need it, but after a restart
// it tells which records no leader may overwrite, and how far the log can be applied at once.
func (g *Group) saveCommits() {
	for {
		select {
		case <-g.commitDue:
		case <-g.hurry:
			return
		}
		began := time.Now()
		g.saveCommit()
		if !g.pause(max(commitEvery, commitShare*time.Since(began))) {
			return
		}
	}
}

func (g *Group) saveCommit() {
	commit, status := g.committed.Load(), g.Status()
	if commit <= g.member.Load().commit || status.Failure != nil || status.Full != nil {
		return
	}
	if err := g.updateMember(func(m *memberState) { m.commit = max(m.commit, commit) }); err != nil {
		g.failLog(filepath.Join(g.opts.Dir, memberName), err)
	}
}
