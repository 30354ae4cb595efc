package client

import (
	"slices"
	"strings"
	"time"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/atime"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/internal/acl"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// learned takes in the attributes that came with grants in answer to a call, and returns
// them with the unwritten data of this client merged in. began is when the call began.
func (c *Client) learned(began uint64, g *pb.Grants, a *pb.Attr) Attr {
	c.leases.admit(began, g)
	attr := wire.Attr(a)
	c.leases.noteAttr(began, g, &attr)
	return c.merged(attr, false)
}

// merged absorbs attributes of the master and merges what it does not know yet. An
// answer that a commit overtook gives way to what is known since: it lacks bytes that are
// not unwritten any more.
func (c *Client) merged(attr Attr, own bool) Attr {
	if ino := c.lookupOpen(attr.Inode); ino != nil {
		ino.mu.Lock()
		defer ino.mu.Unlock()
		ino.absorb(attr, own)
		attr = ino.merge(ino.attr)
	}
	return c.atimes.Overlay(attr)
}

// noteAttr caches attributes if a lease that came with them covers them; attr.lease is
// that lease then.
func (l *leases) noteAttr(began uint64, g *pb.Grants, attr *Attr) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if h := l.cameWith(began, g, attr.Inode); h != nil {
		h.keepAttr(attr)
	}
}

// cameWith gives the lease on an inode that came with an answer, if what the answer says may be cached under
// it: nothing newer is known. l.mu is held.
func (l *leases) cameWith(began uint64, g *pb.Grants, ino proto.InodeID) *lease {
	if h := l.held[ino]; g != nil && h != nil && h.grants == g && began >= h.since {
		return h
	}
	return nil
}

// keepAttr caches attributes unless newer ones are known; leases.mu is held. What has no
// name any more may go without a recall, unless this client writes to it.
func (h *lease) keepAttr(attr *Attr) {
	if attr.Nlink == 0 && !h.writes() {
		h.hasAttr = false
		return
	}
	if h.hasAttr && h.attr.Change > attr.Change {
		return
	}
	fstypes.SetLease(attr, h)
	h.attr, h.hasAttr, h.loose = *attr, true, false
}

// attr gives attributes without asking.
func (l *leases) attr(ino proto.InodeID) (Attr, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if h := l.usable(ino); h != nil && h.hasAttr {
		return h.attr, true
	}
	return Attr{}, false
}

// cachedAttr is GetAttr where no call is needed.
func (c *Client) cachedAttr(ino proto.InodeID) (Attr, bool) {
	attr, ok := c.leases.attr(ino)
	if !ok {
		return Attr{}, false
	}
	if state := c.lookupOpen(ino); state != nil {
		state.mu.Lock()
		defer state.mu.Unlock()
		if state.attrAt.IsZero() || state.attr.Change < attr.Change || state.lease != leaseIn(&attr) {
			state.absorb(attr, state.lease == leaseIn(&attr)) // between two leases others may have written
		}
		if state.attr.Change > attr.Change {
			attr = state.attr
		}
		attr = state.merge(attr)
	}
	return c.atimes.Overlay(attr), true
}

// xattrSet is a set of extended attributes: bit i stands for oftenAsked[i].
type xattrSet uint8

var oftenAsked = []string{proto.CapabilityXattr, "security.selinux", acl.AccessXattr, acl.DefaultXattr}

func setOf(name string) xattrSet {
	i := slices.Index(oftenAsked, name)
	if i < 0 {
		return 0
	}
	return 1 << i
}

// ReadByAll tells the extended attributes that look the same to everybody: those that the kernel asks for by
// itself, and the labels that ls asks for (xattr(7)).
func ReadByAll(name string) bool {
	return acl.IsXattr(name) || strings.HasPrefix(name, "security.") && len(name) > len("security.")
}

// lacks tells whether the master has said that an inode has not got an extended attribute.
func (l *leases) lacks(ino proto.InodeID, name string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	h := l.usable(ino)
	return h != nil && h.lacking&setOf(name) != 0
}

// noteLack notes that an inode has not got an extended attribute. No grant comes with
// that answer: it counts if the lease was there before the call.
func (l *leases) noteLack(began uint64, ino proto.InodeID, name string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	h := l.usable(ino)
	if h != nil && h.recall == nil && h.granted <= began && began >= h.since {
		h.lacking |= setOf(name)
	}
}

// outdated is called when this client changed size or times that the kernel did not ask to
// have changed.
func (l *leases) outdated(ino proto.InodeID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if h := l.held[ino]; h != nil && !h.written {
		l.untell(h)
	}
}

// Written is called before somebody with Caches is answered that a write to a file has succeeded: from then on
// he takes its size and times to be unknown until he asks again (fuse_write_update_attr of Linux), and
// is not told that a commit changes them.
func (c *Client) Written(ino proto.InodeID) {
	l := c.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	if h := l.held[ino]; h != nil {
		h.written = true
	}
}

// accessed puts reads that the master has heard of into what is cached under leases that
// were held all the while: no answer brings them. began is when the report began.
func (l *leases) accessed(began uint64, mode Atime, batch []*pb.Access) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, access := range batch {
		h, at := l.held[proto.InodeID(access.Inode)], time.Unix(access.Sec, int64(access.Nsec))
		if h != nil && h.hasAttr && h.granted <= began && h.since <= began {
			atime.Apply(mode, &h.attr, at)
		}
	}
}
