package fusefs

import (
	"log/slog"
	"sync"

	"github.com/distrifs/distrifs/internal/succession"
	"github.com/distrifs/distrifs/proto"
)

// A writer may never learn of a loss: the close at a process's exit tells nobody. So, as on a local
// filesystem, the loss stays with the file until some program was given an error for it.

const maxLoggedLosses = 64

var errLost = proto.E(proto.IO, "sync", "written data", "it was lost in a crash of the mount, whose log lists the inodes")

// losses are the nodes whose data a crash has taken, unless a program has been told.
type losses struct {
	table *succession.Table
	log   *slog.Logger

	mu     sync.Mutex
	byNode map[uint64]succession.Ref
	logged int
}

func (l *losses) keep(table *succession.Table, log *slog.Logger) {
	l.table, l.log, l.byNode = table, log, map[uint64]succession.Ref{}
	for r, node := range table.All() {
		l.byNode[node] = r
	}
}

// add records a loss. mapped: the kernel reports it for the file, but perhaps to nobody.
func (l *losses) add(node uint64, mapped bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, known := l.byNode[node]; !known {
		l.byNode[node] = l.table.Add(node, 1)
		if l.logged++; l.logged <= maxLoggedLosses {
			l.log.Error("unsaved data was lost in the crash", "inode", node)
		}
	}
	if !mapped {
		l.table.Set(l.byNode[node], succession.LostMapped, 0)
	}
}

// lostStores follows the failure of a write-back.
func (s *fileSystem) lostStores(node uint64) {
	if s.syncs.failures.Add(1); s.restart.crashed {
		s.marker.losses.add(node, true)
	}
}

// take reports a file's loss, once.
func (l *losses) take(node uint64) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	r, known := l.byNode[node]
	if !known || l.table.Get(r, succession.LostMapped) != 0 {
		return nil
	}
	delete(l.byNode, node)
	l.table.Free(r)
	return errLost
}

func (l *losses) count() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return uint64(len(l.byNode))
}

// takeAll reports any loss, once.
func (l *losses) takeAll() (err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range l.byNode {
		l.table.Free(r)
		err = errLost
	}
	clear(l.byNode)
	return err
}
