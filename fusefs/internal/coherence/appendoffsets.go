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
	raising uint64 // likewise, once the last notification of a size has taken effect
	unknown bool   // the list lacks what a predecessor knew
	locking bool   // a notification waits for the inode's lock
}

func (n *nodeState) mostOffset() uint64 {
	most := n.maxSize
	for _, offset := range n.offsets.list {
		most = max(most, offset)
	}
	return most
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
	if a.floor, a.raising = min(a.floor, size), min(a.raising, size); len(a.list) > maxAppendOffsets { // the first may be that of a waiting call
		a.list = slices.Delete(a.list, maxAppendOffsets/2, maxAppendOffsets/2+2)
	}
}

// noteWritten precedes a reply that gives the kernel at least the end of a range, under the inode's lock.
func (n *nodeState) noteWritten(w span) {
	a := &n.offsets
	if len(a.list) > 0 && slices.Min(a.list) < w.end && !slices.Contains(a.list, w.end) {
		a.list = append(a.list, w.end)
	}
	a.ruleOutBelow(w.end)
	a.unknown = a.unknown && n.change == 0 // after a crash, maxSize is unknown too
}

func (a *appendOffsets) ruleOutBelow(size uint64) {
	a.list = slices.DeleteFunc(a.list, func(offset uint64) bool { return offset < size })
}

// emptied precedes the reply to an open with O_TRUNC, which the kernel applies without the inode's lock.
func (t *nodeTable) emptied(id uint64) {
	t.with(id, func(n *nodeState) {
		if n.writable <= 1 {
			n.offsets = appendOffsets{locking: n.offsets.locking}
		} else {
			n.noteSize(0)
		}
	})
}

// sizeRaised follows a notification of a size. It rules out the former ones once the inode lock has been
// free, or at once if the caller holds that.
func (s *Tracker) sizeRaised(node, size uint64, locked bool) {
	locks := false
	s.nodes.with(node, func(n *nodeState) {
		a := &n.offsets
		size = min(size, a.raising) // a truncation may have followed
		if a.floor = size; n.writable == 0 || locked {
			a.ruleOutBelow(size)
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
				a.ruleOutBelow(min(size, a.floor))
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

	Truncation uint64 // the last SETATTR of the size, which no write has spanned
	LoneWriter uint64 // identifies the writable handle if there is only one, or else is 0
}

// CheckOffset compares an offset with those that an append to a node may have.
func (s *Tracker) CheckOffset(node, offset uint64) (o AppendOffset) {
	s.nodes.with(node, func(n *nodeState) {
		list := n.offsets.list
		o.Possible, o.Unknown = offset == n.maxSize || slices.Contains(list, offset), n.offsets.unknown
		if o.Size = n.maxSize; n.pages != nil {
			if o.Truncation = n.pages.truncation; n.writable == 1 {
				o.LoneWriter = n.pages.writers
			}
		}
		o.Beyond = offset >= n.maxSize || len(list) > 0 && offset >= slices.Min(list)
		o.Excluded = !o.Possible && !o.Unknown && (!o.Beyond && offset < max(n.size, n.written) ||
			offset > n.mostOffset() && !n.inherited)
	})
	return o
}

// MoveAppends makes the next append begin elsewhere than a WRITE whose offset is not the size in attr.
// That may have to wait for the WRITE's own reply, if it is announced or a buffered one keeps a page locked. It
// then ends in the background.
func (s *Tracker) MoveAppends(ctx *Request, attr client.Attr, offset uint64, buffered bool, overstating func(size uint64)) {
	f, announced := s.file(s.Node(attr.Inode)), false
	s.nodes.with(f.node, func(n *nodeState) { announced = n.pages.lastWrite != nil && n.pages.lastWrite.request == ctx.Number })
	if !buffered && !announced {
		f.moveAppends(ctx, attr, offset, overstating)
		return
	}
	moved := make(chan struct{})
	go func() {
		defer close(moved)
		f.moveAppends(context.Background(), attr, offset, overstating)
	}()
	waitFor(ctx, moved, 5*lockPatience)
}

// moveAppends raises the kernel's size, which only a reply could lower. After another client's truncation, it
// does so by one more byte, and first tells overstating where an append will begin.
func (f cachedFile) moveAppends(ctx context.Context, attr client.Attr, offset uint64, overstating func(size uint64)) {
	if attr.Size > offset {
		f.raiseTo(ctx, attr, true)
		return
	}
	size := uint64(0)
	f.nodes.with(f.node, func(n *nodeState) {
		if n.maxSize >= offset {
			size = n.maxSize + 1
			n.mayReach(size)
		}
	})
	if size > 0 {
		overstating(size)
		f.kernel.ExtendInode(f.node, size)
		f.sizeRaised(f.node, size, false)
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
