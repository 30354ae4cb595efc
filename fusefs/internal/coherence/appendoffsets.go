package coherence

import (
	"context"
	"slices"
	"time"

	"github.com/distrifs/distrifs/client"
)

// The offset of an append is the size that the kernel had when the call began (generic_write_checks), or
// the end of its previous WRITE. A notification or a reply may have changed that size since. The call holds
// the inode's lock, so a former size is ruled out once anything else has had that lock.

const (
	maxAppendOffsets = 64
	// ruleOutPatience only spares a write at the former size from being doubted.
	ruleOutPatience = time.Millisecond
)

// appendOffsets are those that an append may have, besides nodeState.maxSize.
type appendOffsets struct {
	list    []uint64
	floor   uint64 // the kernel's size is at least this
	set     uint64 // unless 0, 1 more than a size that SETATTR or LINK may apply after a notification
	pinned  bool   // or after a write; see pinOffset
	unknown bool   // the list lacks what a predecessor knew
	locking bool   // a notification waits for the inode's lock
}

// noteSize precedes a change of the kernel's size to this, which may not happen, even while the file is
// closed. The first attributes always apply.
func (n *nodeState) noteSize(size uint64) {
	a := &n.offsets
	if !n.isOpen() && (size == n.maxSize || n.access == access{}) {
		return
	}
	for _, offset := range [...]uint64{n.maxSize, size} {
		if !slices.Contains(a.list, offset) {
			a.list = append(a.list, offset)
		}
	}
	if a.floor = min(a.floor, size); len(a.list) > maxAppendOffsets { // the first may be that of a waiting call
		a.list = slices.Delete(a.list, maxAppendOffsets/2, maxAppendOffsets/2+2)
	}
}

// noteWritten precedes a reply that gives the kernel at least the end of a range, under the inode's lock.
func (n *nodeState) noteWritten(w span) {
	a := &n.offsets
	if slices.Contains(a.list, w.start) && !slices.Contains(a.list, w.end) {
		a.list = append(a.list, w.end)
	}
	a.ruleOutBelow(w.end, true)
	a.unknown = a.unknown && n.change == 0 // after a crash, maxSize is unknown too
}

// ruleOutBelow follows a growth, by a write or else by a notification.
func (a *appendOffsets) ruleOutBelow(size uint64, written bool) {
	a.list = slices.DeleteFunc(a.list, func(offset uint64) bool { return offset < size && (written && !a.pinned || offset+1 != a.set) })
}

// sizeSet precedes a reply whose size the kernel always applies. Only O_TRUNC does so without the inode's lock.
func (t *nodeTable) sizeSet(id uint64, locked bool) {
	t.with(id, func(n *nodeState) {
		if locked || n.writable <= 1 {
			n.offsets = appendOffsets{locking: n.offsets.locking}
		} else {
			n.noteSize(0)
		}
	})
}

// orderSetSize follows sizeSet for a SETATTR, whose size may undo a growth. Later growths wait for its thread.
// If one may not, that size stays a possible offset.
func (n *nodeState) orderSetSize(ctx *Request, size uint64, unseen bool) {
	if !n.isOpen() {
		return
	}
	n.unapplied = &reply{thread: ctx.Thread, request: ctx.Number}
	if unseen || size != n.maxSize || n.pages.growth != nil {
		n.noteSize(size)
		n.offsets.set, n.size = size+1, min(n.size, size)
	}
}

// pinOffset keeps the size of a hidden caller's LINK possible until its directory has been unlocked. No write can
// wait for that: the directory's next holder may be waiting for the file's lock.
func (f cachedFile) pinOffset(size uint64, unlocked <-chan struct{}) {
	f.nodes.with(f.node, func(n *nodeState) {
		n.noteSize(size)
		n.offsets.set, n.offsets.pinned = size+1, true
	})
	go func() {
		<-unlocked
		f.nodes.with(f.node, func(n *nodeState) { n.offsets.pinned = n.offsets.pinned && n.offsets.set != size+1 })
	}()
}

// sizeRaised follows a notification of a size. It rules out the former ones once the inode lock has been
// free, or at once if the caller holds that.
func (s *Tracker) sizeRaised(node, size uint64, locked bool) {
	locks := false
	s.nodes.with(node, func(n *nodeState) {
		a := &n.offsets
		if a.floor = size; n.writable == 0 || locked {
			a.ruleOutBelow(size, false)
		} else if locks = !a.locking && !s.weakExpiry; locks {
			a.locking = true
		}
	})
	if !locks {
		return
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		for again := true; again; {
			<-s.file(node).whenUnlocked()
			again = false
			s.nodes.with(node, func(n *nodeState) {
				a := &n.offsets
				a.ruleOutBelow(min(size, a.floor), false)
				again, size = a.floor > size, a.floor
				a.locking, a.unknown = again, false
			})
		}
	}()
	waitFor(context.Background(), done, ruleOutPatience)
}

// AppendOffset describes the offset of a WRITE.
type AppendOffset struct {
	Possible bool   // an append may have it
	Unknown  bool   // a predecessor may have known more such offsets
	Excluded bool   // none can have it
	Beyond   bool   // it is at or beyond such an offset
	Size     uint64 // the most that the kernel takes for the size
}

// CheckOffset compares an offset with those that an append to a node may have.
func (s *Tracker) CheckOffset(node, offset uint64) (o AppendOffset) {
	s.nodes.with(node, func(n *nodeState) {
		list := n.offsets.list
		o.Possible, o.Unknown = offset == n.maxSize || slices.Contains(list, offset), n.offsets.unknown
		o.Size = n.maxSize
		o.Beyond = offset >= n.maxSize || len(list) > 0 && offset >= slices.Min(list)
		o.Excluded = !o.Possible && !o.Unknown && (!o.Beyond && offset < max(n.size, n.written) ||
			offset > slices.Max(append([]uint64{n.maxSize}, list...)) && !n.inherited)
	})
	return o
}

// MoveAppends makes the next append begin elsewhere than a WRITE whose offset is not the size in attr. It
// may wait for the file's pages.
//
// Only a reply can lower the kernel's size. So after another client's truncation, it raises that size by
// one more byte, and first tells overstating where an append will begin.
func (s *Tracker) MoveAppends(ctx context.Context, attr client.Attr, offset uint64, overstating func(size uint64)) {
	if attr.Size > offset {
		s.raiseTo(ctx, attr, true)
		return
	}
	node, size := s.Node(attr.Inode), uint64(0)
	s.nodes.with(node, func(n *nodeState) {
		if n.maxSize >= offset {
			size = n.maxSize + 1
			n.mayReach(size)
		}
	})
	if size > 0 {
		overstating(size)
		s.kernel.ExtendInode(node, size)
		s.sizeRaised(node, size, false)
	}
}

// RuleOut forgets offsets that are surely not the kernel's size. A WRITE that has one of them is in
// progress, so no append that began earlier is.
func (s *Tracker) RuleOut(node uint64, offsets ...uint64) {
	s.nodes.with(node, func(n *nodeState) {
		n.offsets.list = slices.DeleteFunc(n.offsets.list, func(offset uint64) bool {
			return slices.Contains(offsets, offset) && (offset > n.maxSize || offset < max(n.offsets.floor, n.size, n.written))
		})
	})
}
