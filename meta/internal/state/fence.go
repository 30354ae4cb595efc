package state

import (
	"math"

	"github.com/distrifs/distrifs/proto"
)

// The write fence revokes all chunk locations at once; package meta/internal/fence explains how.
//
// Section 40 of a checkpoint has the payload of SetFence as its only record, unless it is zero.
const (
	OpSetFence Op = 100

	sectionFence uint8 = 40
)

// SetFence raises the write fence, and is also its state. Invalid: a number would fall, or Issued
// would exceed Required.
type SetFence struct {
	Required proto.Fence // chunkservers may be told to refuse writes below it
	Issued   proto.Fence // locations carry it; while it is lower, they are of no use to writers
}

func (*SetFence) Op() Op                     { return OpSetFence }
func (c *SetFence) Encode(dst []byte) []byte { return encode(c, dst) }

func (c *SetFence) fields(f codec) codec {
	return f.u32((*uint32)(&c.Required)).u32((*uint32)(&c.Issued))
}

func (c *SetFence) apply(s *State) Result {
	if c.Required < s.fence.Required || c.Issued < s.fence.Issued || c.Issued > c.Required {
		return Result{Kind: proto.Invalid}
	}
	s.fence = *c
	return Result{}
}

// fencesLost bounds the numbers that were issued after a backup, beyond one a second.
const fencesLost = 1 << 20

// skipFences runs once for each restore, so that no location of the history that it gives up can
// pass a later fence. A fence of 0 stays, because old clients depend on that.
func (t *tables) skipFences() {
	if t.fence.Required != 0 {
		next := t.fence.Required + min(fencesLost, math.MaxUint32-t.fence.Required)
		t.fence = SetFence{Required: next, Issued: next}
	}
}

// Fence returns the write fence.
func (s *State) Fence() SetFence { return s.fence }

// VolumeSet is a set of volume ids.
type VolumeSet map[uint32]bool

// InVolumes reports whether an inode is in one of the volumes, or in one nested in them.
func (s *State) InVolumes(ino proto.InodeID, set VolumeSet) bool {
	if slot, ok := s.inode(ino); ok {
		for id := range s.volumes.outward(s.volume(slot)) {
			if set[id] {
				return true
			}
		}
	}
	return false
}

// MayBeIn is true for every shared chunk, because it is not known which files have one.
func (s *State) MayBeIn(c Chunk, set VolumeSet) bool {
	return c.Committed && (c.Inode == 0 || s.InVolumes(c.Inode, set))
}

func (w *checkpointWriter) fence(t *tables) {
	w.begin(sectionFence)
	if t.fence != (SetFence{}) {
		w.put = t.fence.Encode(w.put)
	}
}

func (l *loader) loadFence() {
	c := loadCommand[SetFence](l)
	l.check(l.fence == SetFence{} && c.Required != 0 && l.execute(c).Kind == proto.OK, "a write fence out of range")
}
