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
	dirs  *simplelru.LRU[metacache.Key, passedDir]
	added uint64 // entries so far
}

type passedDir struct {
	inode  proto.InodeID // 0 until a lookup has found it
	serial uint64        // tells this entry from one that was forgotten during a lookup
}

func newPassedDirs() *passedDirs {
	dirs, _ := simplelru.NewLRU[metacache.Key, passedDir](maxPassedDirs, nil) // the size is valid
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

func (p *passedDirs) find(dir proto.InodeID, name string) (_ proto.InodeID, ok bool) {
	var d passedDir
	p.with(func() { d, _ = p.dirs.Get(metacache.Key{Dir: dir, Name: name}) })
	return d.inode, d.inode != 0
}

// begin precedes a lookup, and returns the serial for found.
func (p *passedDirs) begin(dir proto.InodeID, name string) (serial uint64) {
	p.with(func() {
		key := metacache.Key{Dir: dir, Name: name}
		d, ok := p.dirs.Get(key)
		if !ok {
			p.added++
			d.serial = p.added
			p.dirs.Add(key, d)
		}
		serial = d.serial
	})
	return serial
}

// found takes the result of a lookup, unless this client's change of that entry may have overtaken
// it. attr is zero if the lookup failed.
func (p *passedDirs) found(serial uint64, dir proto.InodeID, name string, attr *Attr) {
	p.with(func() {
		key := metacache.Key{Dir: dir, Name: name}
		if d, _ := p.dirs.Peek(key); attr.IsDir() && d.serial == serial {
			p.dirs.Add(key, passedDir{attr.Inode, serial})
		} else {
			p.dirs.Remove(key)
		}
	})
}

// forget follows an attempt to remove or replace entries.
func (p *passedDirs) forget(keys ...metacache.Key) {
	p.with(func() {
		for _, key := range keys {
			p.dirs.Remove(key)
		}
	})
}

func (p *passedDirs) forgetAll() { p.with(func() { p.dirs.Purge() }) }
