package procfs

import (
	"iter"
	"time"

	"golang.org/x/sys/unix"
)

const (
	taskTTL      = time.Second // far less than the kernel takes to use a number again
	maxTasks     = 1 << 15
	maxAncestors = 64
)

// tasks caches the processes of threads. It is not safe for concurrent use.
type tasks struct {
	now  time.Time // its user sets it before each series of calls
	byID map[uint32]*task
}

// task is a thread. Its Process is zero if it is gone or hidden.
type task struct {
	Process
	identity uint64 // st_ino of its directory in /proc, which a later thread of that number does not get
	checked  time.Time

	// Of a process, for Flocks.
	scanned  time.Time // when the last complete scan began
	longScan time.Time // when a scan of many descriptors last ran
	// The sum of these is a guess at the descriptor of its latest open.
	openDirs, otherFiles int
}

func (t *tasks) get(id uint32) *task {
	known := t.byID[id]
	if known != nil && t.now.Sub(known.checked) < taskTTL {
		return known
	}
	var stat unix.Stat_t
	if id == 0 || unix.Stat(pathOf(id, ""), &stat) != nil {
		return &task{}
	}
	if known == nil || known.identity != stat.Ino {
		if t.byID == nil || len(t.byID) >= maxTasks {
			t.byID = map[uint32]*task{}
		}
		known = &task{identity: stat.Ino}
		t.byID[id] = known
	}
	known.Process, known.checked = ProcessOf(id), t.now
	return known
}

// lineage yields the process of a thread, and then its ancestors.
func (t *tasks) lineage(thread uint32) iter.Seq[*task] {
	return func(yield func(*task) bool) {
		for p, n := t.get(t.get(thread).PID), 0; p.PID != 0 && n < maxAncestors && yield(p); n++ {
			p = t.get(p.Parent)
		}
	}
}
