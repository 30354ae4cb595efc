package procfs

import (
	"bytes"
	"fmt"
	"maps"
	"os"
	"slices"
	"sync"
	"time"
)

// The kernel keeps flock on a FUSE directory to itself, and shows it only in /proc. A read of
// /proc/locks can wait several milliseconds for an RCU grace period, and grows with all locks of the
// host. So Flocks reads the fdinfo of the directory's descriptors, which takes about a microsecond.
//
// A process has a descriptor from its birth or from an open of its own. So one scan of its descriptors
// holds until it opens a directory, or until one of those that were found is gone.

const (
	// installTime is how long scans are repeated after an open, unless the thread calls again. It gets
	// the descriptor only when it next runs.
	installTime = time.Second
	nearby      = 8 // how far from the last descriptor number the next is looked for before a scan
	maxSearches = 8 // rounds over the processes that were born during the round before

	// Above manyDescriptors, /proc/locks is cheaper. It replaces the reads of so many of one directory,
	// and for rescanTime the scans of a process with so many.
	manyDescriptors = 256
	rescanTime      = time.Second
)

// Flock is a lock on a directory. The zero value is none.
type Flock struct {
	Held, Exclusive bool
	Process         uint32 // that took it; 0 outside the first PID namespace once it has exited
}

// Flocks finds the locks on the open directories of a mount, which it knows by st_ino.
type Flocks struct {
	now func() time.Time

	mu    sync.Mutex
	dirs  map[uint64]*directory
	tasks tasks
	infos descriptors
}

type directory struct {
	number      uint64
	handles     map[uint64]*opening
	opens       map[uint32]int      // handles, by process
	installing  map[uint32]*opening // by thread, until that calls again
	descriptors map[uint32][]int    // by process
	locks       []Flock             // as of the last call of Current
	strayed     bool                // a lock may live on in a process that is not known
}

type opening struct {
	thread, process uint32
	installed       time.Time
	place           int  // among the open directories of its process
	found           bool // its descriptor, at some time
	missed          int  // calls of Current that have found no descriptor in the process
}

// NewFlocks takes the mount's device, such as "0:57".
func NewFlocks(device string, now func() time.Time) *Flocks {
	return &Flocks{dirs: map[uint64]*directory{}, now: now, infos: newDescriptors(device)}
}

func (f *Flocks) lock() {
	f.mu.Lock()
	f.tasks.now = f.now()
}

// Opened precedes the reply to an open. inherited says that a predecessor gave it, to an unknown thread.
func (f *Flocks) Opened(number, handle uint64, thread uint32, inherited bool) {
	f.lock()
	defer f.mu.Unlock()
	d := f.dirs[number]
	if d == nil {
		d = &directory{
			number: number, handles: map[uint64]*opening{}, opens: map[uint32]int{},
			installing: map[uint32]*opening{}, descriptors: map[uint32][]int{},
		}
		f.dirs[number] = d
	}
	process := f.tasks.get(thread).PID
	p := f.tasks.get(process)
	p.openDirs++
	d.handles[handle] = &opening{thread: thread, process: process, installed: f.tasks.now.Add(installTime), place: p.openDirs}
	if o := d.installing[thread]; o != nil {
		o.installed = f.tasks.now
	}
	if d.opens[process]++; thread != 0 {
		d.installing[thread] = d.handles[handle]
	}
	if d.strayed = d.strayed || inherited; process != 0 && d.descriptors[process] == nil {
		d.descriptors[process] = []int{p.otherFiles + p.openDirs} // a guess, which locksOf corrects
	}
}

// Closed follows the release of a handle.
func (f *Flocks) Closed(number, handle uint64) {
	f.lock()
	defer f.mu.Unlock()
	d := f.dirs[number]
	o := d.handles[handle]
	if p := f.tasks.byID[o.process]; p != nil {
		p.openDirs--
	}
	if d.opens[o.process]--; d.opens[o.process] == 0 {
		delete(d.opens, o.process)
	}
	if d.installing[o.thread] == o {
		delete(d.installing, o.thread)
	}
	if delete(d.handles, handle); len(d.handles) == 0 {
		delete(f.dirs, number)
	}
}

// HeldBy returns the lock that the process of a calling thread holds on a directory, or else its
// nearest ancestor: flock(1) keeps the descriptor from its command if asked to. known says that the
// last call of Current has counted it.
func (f *Flocks) HeldBy(number uint64, thread uint32) (_ Flock, known bool) {
	f.lock()
	defer f.mu.Unlock()
	d := f.dirs[number]
	if d == nil {
		return Flock{}, false
	}
	if o := d.installing[thread]; o != nil {
		o.installed = f.tasks.now
		delete(d.installing, thread)
	}
	for process := range f.tasks.lineage(thread) {
		if locks := f.locksOf(process, d); len(locks) > 0 {
			return locks[0], slices.Contains(d.locks, locks[0])
		}
	}
	return Flock{}, false
}

// Current returns one of the locks on a directory. It counts only those that are compatible with the
// oldest: the kernel grants any lock through another node of the directory. continued is No if all that
// the last call has counted are gone.
func (f *Flocks) Current(number uint64) (_ Flock, continued Answer) {
	if checkProc() != nil {
		return Flock{}, Unknown
	}
	f.lock()
	defer f.mu.Unlock()
	d := f.dirs[number]
	if d == nil {
		return Flock{}, No
	}
	var locks []Flock
	for _, process := range slices.Collect(maps.Keys(d.descriptors)) {
		if p := f.tasks.get(process); p.PID == process {
			locks = append(locks, f.locksOf(p, d)...)
		} else {
			delete(d.descriptors, process)
			d.strayed = d.strayed || len(d.locks) > 0
		}
	}
	for _, o := range d.handles {
		if o.process != 0 && len(d.descriptors[o.process]) == 0 {
			o.missed++
			d.strayed = d.strayed || o.missed == 2 // at first its release is probably on the way
		}
	}
	isExclusive := len(locks) > 0 && locks[0].Exclusive // so there is no other
	if d.strayed && !isExclusive && d.firstKept(locks) < 0 {
		locks = f.search(d)
		d.strayed = false
	}
	kept := d.firstKept(locks)
	if d.locks = nil; len(locks) == 0 {
		return Flock{}, No
	}
	oldest := locks[max(kept, 0)]
	d.locks = slices.DeleteFunc(locks, func(l Flock) bool { return l != oldest && (l.Exclusive || oldest.Exclusive) })
	return oldest, answer(true, kept >= 0)
}

// firstKept returns the index of a lock that continues those counted last, or -1.
func (d *directory) firstKept(locks []Flock) int {
	return slices.IndexFunc(locks, func(l Flock) bool { return len(d.locks) == 0 || l.Process == 0 || slices.Contains(d.locks, l) })
}

// search looks at all processes. It lets other calls in between them.
func (f *Flocks) search(d *directory) (locks []Flock) {
	seen := map[int]bool{}
	for round, before := 0, -1; round < maxSearches && len(seen) > before; round++ {
		before = len(seen)
		for _, process := range numbersIn("/proc") {
			if !seen[process] {
				seen[process], locks = true, append(locks, f.locksOf(f.tasks.get(uint32(process)), d)...)
				f.mu.Unlock()
				f.lock()
			}
		}
	}
	return locks
}

// locksOf returns the locks that a process has on a directory. f.mu is held.
func (f *Flocks) locksOf(p *task, d *directory) (locks []Flock) {
	process, number := p.PID, d.number
	if max(d.opens[process], len(d.descriptors[process])) > manyDescriptors && f.isUnlocked(number) {
		return nil
	}
	var own *opening
	outdated := p.scanned.IsZero()
	if d.opens[process] > 0 {
		for _, o := range d.handles {
			if o.process == process {
				own, outdated = o, outdated || p.scanned.Before(o.installed)
			}
		}
	}
	known := d.descriptors[process]
	if own != nil && len(d.handles) == 1 && len(known) > 0 { // any descriptor will do, as all are of one open file
		for k := 1 - len(known); k <= 2*nearby; k++ { // first those that a scan has added
			fd := known[max(-k, 0)]
			if k > 0 {
				fd += (k + 1) / 2 * (k%2*2 - 1) // 1, -1, 2, ...
			}
			if info := f.infos.read(p, fd); info.number == number && f.infos.isOfMount(process, info, f.tasks.now) {
				if !own.found { // the polls of older opens must not spoil the next guess
					p.otherFiles, own.found = fd-own.place, true
				}
				d.descriptors[process] = append(known[:0], fd)
				return info.locks
			}
		}
		outdated = true
	}
	for _, fd := range known {
		if info := f.infos.read(p, fd); info.number == number {
			locks = append(locks, info.locks...)
		} else {
			outdated, d.strayed = true, d.strayed || len(d.locks) > 0
		}
	}
	if !outdated {
		return locks
	}
	if f.tasks.now.Sub(p.longScan) < rescanTime && f.isUnlocked(number) {
		return nil
	}
	return f.scan(p, d)
}

// isUnlocked reports whether /proc/locks shows that nobody locks a directory. It releases f.mu.
func (f *Flocks) isUnlocked(number uint64) bool {
	if !inInitialPIDNamespace() { // another hides the locks whose takers have exited
		return false
	}
	file := fmt.Appendf(nil, " %s%d ", f.infos.locked, number)
	f.mu.Unlock()
	defer f.lock()
	list, err := os.ReadFile("/proc/locks")
	if err != nil || bytes.Contains(list, file) {
		return false
	}
	again, err := os.ReadFile("/proc/locks") // a list that changes between two pages can skip a line
	return err == nil && bytes.Equal(list, again)
}

// scan notes a process's descriptors of all open directories, and returns its locks on one. It releases
// f.mu in between, so that a process with many descriptors holds up no other.
func (f *Flocks) scan(p *task, of *directory) (locks []Flock) {
	process, began := p.PID, f.tasks.now
	f.mu.Unlock()
	all := numbersIn(fdinfoOf(process))
	f.lock()
	found := map[*directory][]int{}
	last := 0
	for _, fd := range all {
		f.mu.Unlock()
		if f.lock(); len(all) > manyDescriptors {
			p.longScan = f.tasks.now
		}
		info := f.infos.read(p, fd)
		if d := f.dirs[info.number]; d != nil {
			found[d] = append(found[d], fd)
			last = max(last, fd)
		}
		if info.number == of.number {
			locks = append(locks, info.locks...)
		}
	}
	p.scanned, p.otherFiles = began, last-p.openDirs
	if of.descriptors[process] = nil; of.opens[process] == 0 { // an opener may have yet to get its descriptor
		delete(of.descriptors, process)
	}
	for d, fds := range found {
		fds = append(fds, d.descriptors[process]...)
		slices.Sort(fds)
		d.descriptors[process] = slices.Compact(fds)
	}
	return locks
}

// Descends tells whether a thread belongs to the process of another, or to a descendant of that.
func (f *Flocks) Descends(thread, from uint32) Answer {
	f.lock()
	defer f.mu.Unlock()
	ancestor := f.tasks.get(from).PID
	return answer(ancestor != 0, slices.ContainsFunc(slices.Collect(f.tasks.lineage(thread)), func(p *task) bool { return p.PID == ancestor }))
}
