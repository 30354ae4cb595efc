package client

import (
	"context"
	"slices"
	"time"

	"github.com/distrifs/distrifs/internal/boottime"
	"github.com/distrifs/distrifs/proto"
)

// Names that the kernel keeps. Under a lease on a directory the kernel goes by what it was told
// of a name for a moment: so the directories on the way to a file, and files that were just listed,
// are not looked up again and again. Before the lease is given back the kernel forgets the names.
//
// The client logs the entries that the kernel may still cache. A recall waits until the kernel has
// applied all replies (KernelCaches.AwaitEntries) and then expires the logged entries one by one.
// That takes the kernel's lock on the directory, which a call that waits for this recall may hold;
// then the entries' timeout is waited out. A recalled directory is not cacheable for a while.

// AnswerDelay was how long a reply was assumed to take until the kernel applied it.
//
// Deprecated: no such bound exists, and nothing relies on one. See KernelCaches.
const AnswerDelay = 50 * time.Millisecond

// EntrySlack is how soon after EntryTTL or Keep a reply must be known to have been applied to need
// no call of EntriesApplied.
const EntrySlack = 25 * time.Millisecond

const (
	entryTTL     = 250 * time.Millisecond // how long the kernel may go by a name
	tickRounding = 25 * time.Millisecond  // the kernel counts timeouts in ticks of up to 10 ms
	lateNames    = entryTTL + EntrySlack + tickRounding
)

// EntriesApplied reports that the timeouts of entries may have started as late as now.
func (c *Client) EntriesApplied(dir proto.InodeID, names []string) {
	l := c.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	for _, name := range names {
		l.noteTold(told{dir: dir, at: now, name: name})
	}
}

// EntryTTL is how long the kernel may go by what a name stands for, 0 for nothing, that was
// answered: 0 if no lease of the directory covers that.
func (c *Client) EntryTTL(dir proto.InodeID, name string, ino proto.InodeID) time.Duration {
	if c.leases.enabled() {
		return c.leases.tellName(dir, name, ino)
	}
	return cacheTTL
}

// told is what the kernel was told of in one answer, and may keep until lateNames have passed: a name, or a page of a listing.
type told struct {
	dir     proto.InodeID
	at      time.Time // monotonic, like the kernel's timeouts
	name    string
	entries []DirEntry // nil: not a page
}

// tellName notes that the kernel is told of a name.
func (l *leases) tellName(dir proto.InodeID, name string, ino proto.InodeID) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	h, left := l.mayTell(dir)
	if h == nil || !l.standsFor(h, name, ino) {
		return 0
	}
	l.noteTold(told{dir: dir, at: now, name: name})
	return min(left, entryTTL)
}

// mayTell gives the lease under which the kernel may be told names of a directory, and how long it is valid; nil: there is
// none. l.mu is held.
func (l *leases) mayTell(dir proto.InodeID) (h *lease, left time.Duration) {
	h, left = l.held[dir], l.until.Sub(boottime.Now())
	if h == nil || left <= 0 || l.suspended || h.leaves() || l.restless.has(dir) {
		return nil, 0
	}
	h.inKernel = true
	return h, left
}

// standsFor tells whether a name is known to stand for an inode, or to be absent if that is 0; l.mu is held.
func (l *leases) standsFor(dir *lease, name string, ino proto.InodeID) bool {
	known, sure := l.name(dir, name)
	return sure && known == ino
}

// noteTold notes what the kernel may keep from now on; l.mu is held.
func (l *leases) noteTold(t told) {
	l.dropTold(t.at)
	l.told = append(l.told, t)
	l.lastEntry[t.dir] = t.at
}

// dropTold forgets what the kernel does not keep any more; l.mu is held.
func (l *leases) dropTold(now time.Time) {
	old := 0
	for old < len(l.told) && now.Sub(l.told[old].at) >= lateNames {
		if t := &l.told[old]; l.lastEntry[t.dir].Equal(t.at) {
			delete(l.lastEntry, t.dir)
		}
		old++
	}
	clear(l.told[:old])
	l.told = l.told[old:]
}

// movedNames is for a change at the master that is about to be answered: what the kernel was told of one of two names it keeps for
// the other one from then on. Where no recall would have it forgotten any more, the caller has to wait until it is.
func (l *leases) movedNames(places ...placeOf) {
	l.mu.Lock()
	now := time.Now()
	last := l.lastTold(places)
	wait := time.Duration(0)
	for _, p := range places {
		if left := last.Add(lateNames).Sub(now); left > 0 && !l.movedName(p.dir, p.name) {
			wait = left
		}
	}
	l.mu.Unlock()
	time.Sleep(wait)
}

// movedName notes that the kernel may keep a name that was changed. It does not if a recall would come too late. l.mu is held.
func (l *leases) movedName(dir proto.InodeID, name string) bool {
	h := l.held[dir]
	if h == nil || h.leaves() || !l.validFor(h) {
		return false
	}
	h.inKernel = true
	l.noteTold(told{dir: dir, at: time.Now(), name: name})
	return true
}

// lastTold is when the kernel was told one of the names last, as far as it may keep them; l.mu is held.
func (l *leases) lastTold(places []placeOf) (last time.Time) {
	for _, t := range l.told {
		if slices.ContainsFunc(places, func(p placeOf) bool { return p.dir == t.dir && (t.entries != nil || p.name == t.name) }) {
			last = t.at
		}
	}
	return last
}

// toldNames lists the names that the kernel may still keep, and when it got the last one.
func (l *leases) toldNames(dir proto.InodeID) (names []string, last time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.dropTold(time.Now())
	last, ok := l.lastEntry[dir]
	if !ok {
		return nil, last
	}
	for _, t := range l.told {
		switch {
		case t.dir != dir:
		case t.entries == nil:
			names = append(names, t.name)
		default:
			for i := range t.entries { // of which the rest may be written to
				names = append(names, t.entries[i].Name)
			}
		}
	}
	return names, last
}

// forgetNames returns when the kernel caches no entry of a directory. l.mu is not held.
func (l *leases) forgetNames(ctx context.Context, caches KernelCaches, dir proto.InodeID) {
	caches.AwaitEntries(ctx, dir)
	names, last := l.toldNames(dir)
	if len(names) == 0 {
		return
	}
	dropped := make(chan struct{})
	go func() {
		defer close(dropped)
		caches.DropNames(dir, names)
	}()
	gone := time.NewTimer(time.Until(last.Add(lateNames)))
	defer gone.Stop()
	select {
	case <-dropped:
	case <-gone.C:
	}
}
