package webpage

import (
	"fmt"
	"sync"
	"time"

	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/proto/pb"
)

// recentLocks keeps the last list of locks. A poll never waits for a new one, which takes seconds
// beside a stopped client.
type recentLocks struct {
	mu       sync.Mutex
	list     *pb.ListLocksReply
	fetching bool
	next     time.Time // of the next fetch
}

// locksStale is how long after it was due a list is still shown.
const locksStale = 30 * time.Second

// get returns nil until a recent list has arrived.
func (r *recentLocks) get(fetch func() (*pb.ListLocksReply, error)) *pb.ListLocksReply {
	r.mu.Lock()
	defer r.mu.Unlock()
	began := time.Now()
	if r.fetching || began.Before(r.next) {
		return r.list
	}
	if r.fetching = true; began.Sub(r.next) > locksStale {
		r.list = nil
	}
	go func() {
		list, _ := fetch() // the poll reports why this master cannot answer
		r.mu.Lock()
		defer r.mu.Unlock()
		r.list, r.fetching, r.next = list, false, began.Add(reuseAfter(began))
	}()
	return r.list
}

// locks has paths and process names only for an administrator.
func locks(list *pb.ListLocksReply, administrator bool) table {
	t := newTable("State", "File", "State", "Age", "Range", "Client", "Process")
	for _, l := range list.GetLocks() {
		file, process := fmt.Sprint("inode ", l.Lock.GetInode()), "-"
		if pid := l.Lock.GetProcess(); pid != 0 {
			process = fmt.Sprint(pid)
		}
		if administrator && len(l.Path) > 0 {
			file = string(l.Path)
		}
		if administrator && l.ProcessName != "" {
			process += " " + l.ProcessName
		}
		r := row{Cells: []string{file, lockState(l), age(time.Duration(l.AgeMs) * time.Millisecond), diagnosis.LockRange(l.Lock), l.Client, process}}
		if l.Waiting {
			r.Severity = diagnosis.Warning
		}
		t.Rows = append(t.Rows, r)
	}
	if !administrator {
		t.Note = "'distrifs locks' shows paths and process names to administrators."
	}
	more(&t, len(t.Rows)+int(list.GetOmitted()), "locks")
	return t
}

func lockState(l *pb.ListedLock) string {
	state := "holds a "
	if l.Waiting {
		state = "waits for a "
	}
	if l.Lock.GetMode() == pb.LockMode_LOCK_SHARED {
		return state + "read lock"
	}
	return state + "write lock"
}
