package client

import (
	"sync"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/distrifs/distrifs/client/internal/metacache"
	"github.com/distrifs/distrifs/proto"
)

// maxPassedDirs has room for several paths of the greatest depth that PATH_MAX allows.
const maxPassedDirs = 1 << 14

// passedDirs holds the directories that paths have passed through; see package pathcache. A nil pointer
// remembers nothing.
type passedDirs struct {
	mu    sync.Mutex
	dirs  *simplelru.LRU[metacache.Key, proto.InodeID]
	epoch uint64 // advances when this client removes or moves an entry
}

func newPassedDirs() *passedDirs {
	dirs, _ := simplelru.NewLRU[metacache.Key, proto.InodeID](maxPassedDirs, nil) // the size is valid
	return &passedDirs{dirs: dirs}
}

// with runs fn under the lock, unless p is nil.
func (p *passedDirs) with(fn func()) {
	if p != nil {
		p.mu.Lock()
		defer p.mu.Unlock()
		fn()
	}
}

func (p *passedDirs) find(dir proto.InodeID, name string) (ino proto.InodeID, ok bool) {
	p.with(func() { ino, ok = p.dirs.Get(metacache.Key{Dir: dir, Name: name}) })
	return ino, ok
}

// begin precedes a lookup, and returns the epoch for found.
func (p *passedDirs) begin() (epoch uint64) {
	p.with(func() { epoch = p.epoch })
	return epoch
}

// found takes the result of a lookup, unless a change by this client may have overtaken it. attr is
// zero if the lookup failed.
func (p *passedDirs) found(epoch uint64, dir proto.InodeID, name string, attr *Attr) {
	p.with(func() {
		if key := (metacache.Key{Dir: dir, Name: name}); attr.IsDir() && epoch == p.epoch {
			p.dirs.Add(key, attr.Inode)
		} else {
			p.dirs.Remove(key)
		}
	})
}

// forget follows an attempt to remove or replace entries.
func (p *passedDirs) forget(keys ...metacache.Key) {
	p.with(func() {
		p.epoch++
		for _, key := range keys {
			p.dirs.Remove(key)
		}
	})
}

func (p *passedDirs) forgetAll() { p.with(func() { p.dirs.Purge() }) }
