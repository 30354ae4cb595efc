package coherence

import (
	"context"
	"time"

	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/locks"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Limits of what is taken from a client's report.
const (
	maxDelegated   = 1 << 13 // twice what a client manages itself
	maxProcessName = 64      // bytes
	maxAge         = 10 * 365 * 24 * time.Hour
)

// ListedLock is a lock with what its client says of it.
type ListedLock struct {
	locks.Lock
	Waiting, Delegated bool
	Age                time.Duration
	ProcessName        string
	ProcessExited      bool
}

// Wire converts it, without the names of its file and client.
func (l *ListedLock) Wire() *pb.ListedLock {
	return &pb.ListedLock{
		Lock: wireLock(l.Lock), Waiting: l.Waiting, Delegated: l.Delegated, Session: uint64(l.Owner.Session),
		ProcessName: l.ProcessName, ProcessExited: l.ProcessExited, AgeMs: uint64(l.Age.Milliseconds()),
	}
}

// describeBy keeps the greater age, because a failover resets the master's and a restart the mount's.
func (l *ListedLock) describeBy(e *pb.LockReport_Entry) {
	l.ProcessName, l.ProcessExited = printable.Clip(e.GetProcessName(), maxProcessName), e.GetProcessExited()
	l.Age = max(l.Age, time.Duration(min(e.GetAgeMs(), uint64(maxAge.Milliseconds())))*time.Millisecond)
}

// lockUser is a process with locks on a file, or waiting for some.
type lockUser struct {
	inode   proto.InodeID
	space   locks.Space
	owner   locks.Owner
	process uint32
	waiting bool
}

func userOf(l locks.Lock, waiting bool) lockUser {
	return lockUser{l.Inode, l.Space, l.Owner, l.Process, waiting}
}

// List returns the locks in the table and those that are delegated, and recalls nothing. It waits for
// the clients' reports until ctx ends. unanswered are the sessions without one that may have locks.
func (l *Locks) List(ctx context.Context) (list []ListedLock, unanswered []*session.Session) {
	reports := l.sessions.QueryLocks(ctx) // first, so that a lock that is handed over meanwhile is not missed
	l.mu.Lock()
	inTable, now := l.table.List(), l.sessions.Now()
	l.mu.Unlock()
	known, involved := map[proto.InodeID]bool{}, map[proto.SessionID]bool{}
	for _, lock := range inTable {
		known[lock.Inode], involved[lock.Owner.Session] = true, true
	}
	said := map[lockUser]*pb.LockReport_Entry{}
	for s, report := range reports {
		if report == nil && (involved[s.ID] || s.UsesLeases() || l.sessions.IsAbsent(s)) {
			unanswered = append(unanswered, s)
		}
		delegated := 0
		for _, e := range report.GetEntries() {
			lock, ok := parseLock(e.Lock, s)
			if !ok || lock.Mode == 0 {
				continue
			}
			if known[lock.Inode] {
				said[userOf(lock, e.Waiting)] = e
			} else if own, _ := l.leases.exclusiveHolder(s.ID, lock.Inode); own && !e.Waiting && delegated < maxDelegated {
				delegated++
				list = append(list, ListedLock{Lock: lock, Delegated: true})
				list[len(list)-1].describeBy(e)
			}
		}
	}
	for _, lock := range inTable {
		list = append(list, ListedLock{Lock: lock.Lock, Waiting: lock.Waiting, Age: now.Sub(lock.Since)})
		list[len(list)-1].describeBy(said[userOf(lock.Lock, lock.Waiting)])
	}
	return list, unanswered
}

func wireLock(l locks.Lock) *pb.Lock {
	return &pb.Lock{
		Inode: uint64(l.Inode), Flock: l.Space == locks.Flock, Owner: l.Owner.ID,
		Mode: pb.LockMode(l.Mode), Start: l.Range.Start, End: l.Range.End, Process: l.Process,
	}
}
