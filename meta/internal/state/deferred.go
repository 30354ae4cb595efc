package state

import "github.com/distrifs/distrifs/proto"

// The section of a checkpoint:
//
//	104 unannounced reflinks  in order: u32 slot of a file
const (
	OpCopyChunksDeferred Op = 232

	sectionUnannounced uint8 = 104

	// DeferredReflinkLevel is the feature level of CopyChunksDeferred.
	DeferredReflinkLevel = proto.FeatureLevel(16)
)

// CopyChunksDeferred is CopyChunks that leaves the source's change counter alone, and so its cached
// data valid. The source has an unannounced reflink instead, until the next AnnounceWrite.
type CopyChunksDeferred struct{ CopyChunks }

func (*CopyChunksDeferred) Op() Op                     { return OpCopyChunksDeferred }
func (c *CopyChunksDeferred) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *CopyChunksDeferred) fields(f codec) codec     { return c.CopyChunks.fields(f) }
func (c *CopyChunksDeferred) apply(s *State) Result    { return c.reflink(s, true) }

// UnannouncedReflink reports whether clients may take shared chunks of a file for writable ones.
func UnannouncedReflink(s *State, ino proto.InodeID) bool {
	if s.unannounced == 0 {
		return false
	}
	slot, ok := s.inode(ino)
	return ok && s.inSet(s.unannounced, slot)
}

func (l *loader) loadUnannounced() {
	slot := l.u32()
	ok := slot > l.last && slot < l.inodes.length && l.inodes.get(slot).kind() == typeFile
	l.check(ok && l.level >= DeferredReflinkLevel, "a reflinked file out of order or range")
	if l.last = slot; l.err == nil {
		l.putInSet(&l.unannounced, slot, true)
	}
}
