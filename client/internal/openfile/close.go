package openfile

import (
	"github.com/distrifs/distrifs/client/internal/commit"
	"github.com/distrifs/distrifs/proto"
)

// announcement identifies the data of a new file at its close; see package commit.
type announcement struct {
	chunk   proto.ChunkID
	version proto.Version
	content uint64
}

// announce sends the data of an empty file, and tells the master where to find it if this client dies.
// That gains nothing if RPCs come between closes, because the next one would wait for the commit.
func (i *Inode) announce() {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.attr.Size > 0 || !i.anyStream((*stream).isBuffering) || i.Queue.Drained() {
		return
	}
	i.sealAll(false, true)
	if i.Session.Peek(false) != nil {
		i.commitEarly(commit.BeforeClose, i.Queue.Send)
	}
}
