package fusefs

import (
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
)

// noXattrsSlots is a power of two: how many inodes the table remembers.
const noXattrsSlots = 1 << 14

// noXattrsTable remembers the inodes whose attributes are recent when leases are off, and which of them
// have no extended attributes; with leases the client knows. It saves the RPCs for the ACLs and
// capabilities that the kernel asks for by itself, and for checking an owner again.
// A record is as old as the cached attributes, and never older than an extended attribute set
// through this mount.
type noXattrsTable struct {
	sets  atomic.Uint64 // of extended attributes through this mount
	slots [noXattrsSlots]atomic.Pointer[noXattrsRecord]
}

type noXattrsRecord struct {
	ino   proto.InodeID
	until time.Time
	plain bool
}

func (t *noXattrsTable) slot(ino proto.InodeID) *atomic.Pointer[noXattrsRecord] {
	return &t.slots[ino.Slot()%noXattrsSlots]
}

// note records an inode. sets is the counter from before the attributes
// were requested.
func (t *noXattrsTable) note(sets uint64, attr *client.Attr, until time.Time) {
	slot := t.slot(attr.Inode)
	slot.Store(&noXattrsRecord{attr.Inode, until, attr.Plain})
	if t.sets.Load() != sets { // after Store: see set
		slot.Store(nil)
	}
}

// set precedes the reply to a SETXATTR.
func (t *noXattrsTable) set(ino proto.InodeID) {
	t.sets.Add(1) // a later note sees this, and an earlier one is cleared
	t.slot(ino).Store(nil)
}

func (t *noXattrsTable) find(ino proto.InodeID, now time.Time) (recent, plain bool) {
	known := t.slot(ino).Load()
	recent = known != nil && known.ino == ino && now.Before(known.until)
	return recent, recent && known.plain
}

func (t *noXattrsTable) has(ino proto.InodeID, now time.Time) bool {
	_, plain := t.find(ino, now)
	return plain
}

// noteNoXattrs records what the reply to a request says.
func (s *fileSystem) noteNoXattrs(ctx *call, attr *client.Attr) {
	s.noXattrs.note(ctx.xattrSets, attr, s.now().Add(s.backend.CacheTTL()))
}
