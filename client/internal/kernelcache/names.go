package kernelcache

import (
	"slices"
	"time"

	"github.com/distrifs/distrifs/proto"
)

// The kernel checks chmod, chown and utimes against the owner that it has cached, even if the
// attributes are invalid, and refuses without a request. A lookup brings the present owner, so the
// entries that name an inode must not outlive that inode's lease.

// entries yields the names and inodes of a reply's positive entries.
func (r *reply) entries(yield func(string, proto.InodeID) bool) {
	if r.ino != 0 && !yield(r.name, r.ino) {
		return
	}
	for i := range r.page {
		if !yield(r.page[i].Name, r.page[i].Inode) {
			return
		}
	}
}

// unname precedes the removal of a reply that has timed out. t.mu is held.
func (t *Tracker) unname(r *reply) {
	for _, ino := range r.entries {
		if t.named[ino] == r.number {
			delete(t.named, ino)
		}
	}
}

// HasNamesOf reports whether the kernel may cache an entry that names an inode.
func (t *Tracker) HasNamesOf(ino proto.InodeID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.trim(time.Now())
	return t.named[ino] != 0
}

// DropNamesOf returns when the kernel uses no cached entry that names an inode.
func (t *Tracker) DropNamesOf(ino proto.InodeID) {
	if !t.HasNamesOf(ino) {
		return
	}
	t.mu.Lock()
	kernel := t.kernel
	t.mu.Unlock()
	for dir := range t.namesOf(ino) {
		kernel.AwaitEntries(t.ctx, dir) // which may prolong them
	}
	t.mu.Lock()
	upTo := t.replies
	t.mu.Unlock()
	for _, s := range t.namesOf(ino) {
		t.expire(kernel, s)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.named[ino] <= upTo {
		delete(t.named, ino)
	}
}

// namesOf returns the logged entries that name an inode, by directory.
func (t *Tracker) namesOf(ino proto.InodeID) map[proto.InodeID]*stale {
	t.mu.Lock()
	defer t.mu.Unlock()
	byDir := map[proto.InodeID]*stale{}
	for i := range t.log {
		r := &t.log[i]
		for name, target := range r.entries {
			if target != ino || r.dir == 0 {
				continue
			}
			s := byDir[r.dir]
			if s == nil {
				s = &stale{t: t, dir: r.dir, of: ino}
				byDir[r.dir] = s
			}
			if !slices.Contains(s.names, name) {
				s.names = append(s.names, name)
			}
			s.timeout, s.upTo = r.at.Add(entryLifetime), r.number
			s.old = time.Until(s.timeout) < EntryTTL/2
		}
	}
	return byDir
}
