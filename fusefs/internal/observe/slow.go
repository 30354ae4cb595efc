package observe

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/fusefs/internal/transport"
	"github.com/distrifs/distrifs/internal/calltrace"
	"github.com/distrifs/distrifs/internal/waits"
)

// tiers are the least durations of the calls that displace each other, so that a stream of routine
// syncs does not displace a stall.
var tiers = [...]time.Duration{time.Millisecond, 10 * time.Millisecond, 100 * time.Millisecond, time.Second}

const (
	keptPerTier   = 250
	maxUnfinished = 1000

	// Looking a process up would take a few percent of a call in the lowest tier, so those reuse it.
	processReuse = time.Second
	maxReused    = 256
)

type slowCalls struct {
	mu        sync.Mutex
	kept      [len(tiers)][]calltrace.Call // the oldest first
	processes map[uint32]procfs.Process    // by thread
	lookedUp  time.Time                    // the first of those

	// See disks.go.
	answered time.Time
	periods  []slowPeriod
}

// all needs mu.
func (s *slowCalls) all() iter.Seq[*calltrace.Call] {
	return func(yield func(*calltrace.Call) bool) {
		for _, tier := range s.kept {
			for i := range tier {
				if !yield(&tier[i]) {
					return
				}
			}
		}
	}
}

// Finished implements transport.Observer.
func (o *Observer) Finished(b *transport.Blocked, errno syscall.Errno) {
	took, tier := time.Since(b.Began), -1
	for tier+1 < len(tiers) && took >= tiers[tier+1] {
		tier++
	}
	if tier < 0 {
		return
	}
	call := o.describe(b, took, o.processOf(b.Thread, tier == 0))
	if errno != 0 {
		call.Error = unix.ErrnoName(errno)
	}
	s := &o.slow
	s.mu.Lock()
	defer s.mu.Unlock()
	kept := s.kept[tier]
	s.kept[tier] = append(kept[max(0, len(kept)+1-keptPerTier):], call)
}

func (o *Observer) processOf(thread uint32, reuse bool) procfs.Process {
	s := &o.slow
	s.mu.Lock()
	if s.processes == nil || len(s.processes) >= maxReused || time.Since(s.lookedUp) > processReuse {
		s.processes, s.lookedUp = map[uint32]procfs.Process{}, time.Now()
	}
	p, known := s.processes[thread]
	s.mu.Unlock()
	if !known || !reuse {
		p = o.cfg.ProcessOf(thread)
		s.mu.Lock()
		s.processes[thread] = p
		s.mu.Unlock()
	}
	return p
}

func (o *Observer) describe(b *transport.Blocked, took time.Duration, p procfs.Process) calltrace.Call {
	path, aliased := o.pathOf(b)
	return calltrace.Call{
		Began: b.Began, Seconds: took.Seconds(), Operation: b.Op.String(), Path: path, Aliased: aliased,
		UID: o.userOf(b.Request), Thread: b.Thread, PID: p.PID, Process: waits.Text(p.Name, waits.MaxName), Waits: o.waitsOf(b, took),
	}
}

func (o *Observer) pathOf(b *transport.Blocked) (_ string, aliased bool) {
	top, path, aliased := o.cfg.Names.PathOf(b.Node)
	if b.Name != "" {
		path += "/" + b.Name
	}
	if top == o.cfg.Names.Inode(fuse.FUSE_ROOT_ID) {
		return waits.Text(o.cfg.Mountpoint+path, waits.MaxPath), aliased
	}
	return waits.Text(fmt.Sprintf("(inode %d)%s", uint64(top), path), waits.MaxPath), aliased
}

// waitsOf accounts for all of a call's time.
func (o *Observer) waitsOf(b *transport.Blocked, took time.Duration) []calltrace.Wait {
	rest := waits.Total{Cause: waits.Cause{Kind: waits.Unattributed}, Took: took}
	totals := b.Waits.Totals()
	for _, t := range totals {
		rest.Took -= t.Took
	}
	if rest.Took > took/10 {
		// A short-circuit read announces no wait, because it is usually served from memory.
		if b.IsRead() {
			if local, ok := o.cfg.Client.LocalReplica(o.cfg.Names.Inode(b.Node), b.Offset); ok {
				rest.Cause = local
			}
		}
		totals = append(totals, rest)
	}
	return listed(totals)
}

func listed(totals []waits.Total) (list []calltrace.Wait) {
	for _, t := range totals {
		list = append(list, calltrace.Wait{Cause: t.Cause, Seconds: t.Took.Seconds()})
	}
	slices.SortFunc(list, func(a, b calltrace.Wait) int { return cmp.Compare(b.Seconds, a.Seconds) })
	return list
}

// Report returns the slow calls that are kept, and the oldest unfinished ones: those of a user, or of
// calltrace.Everybody.
func (o *Observer) Report(user uint32) (report calltrace.Report) {
	o.refreshDisks(context.Background())
	all := user == calltrace.Everybody
	var unfinished []*transport.Blocked
	for _, b := range o.cfg.Unfinished() {
		if all || o.userOf(b.Request) == user {
			unfinished = append(unfinished, b)
		}
	}
	slices.SortFunc(unfinished, func(a, b *transport.Blocked) int { return a.Began.Compare(b.Began) })
	report.Omitted = max(0, len(unfinished)-maxUnfinished)
	for _, b := range unfinished[:len(unfinished)-report.Omitted] {
		p := o.cfg.ProcessOf(b.Thread)
		call := o.describe(b, time.Since(b.Began), p)
		call.Unfinished = true
		report.Calls = append(report.Calls, call)
	}
	s := &o.slow
	s.mu.Lock()
	for i := range report.Calls {
		s.blameDisks(&report.Calls[i])
	}
	for call := range s.all() {
		if all || call.UID == user {
			report.Calls = append(report.Calls, *call)
		}
	}
	for i := 0; !all && i < len(report.Calls); i++ {
		report.Calls[i].Redact()
	}
	s.mu.Unlock()
	slices.SortFunc(report.Calls, func(a, b calltrace.Call) int { return a.Began.Compare(b.Began) })
	return report
}
