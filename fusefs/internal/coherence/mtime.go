package coherence

import (
	"time"

	"github.com/distrifs/distrifs/client"
)

// With FUSE_AUTO_INVAL_DATA the kernel drops all pages when it applies a new mtime, even that of its
// own write. So while one lease lasts, which rules out other writers, the new mtime is withheld:
//
//   - Replies that no program sees (read, lseek, lookup) repeat the old mtime and are not cacheable.
//   - stat gets the new one. It returns the reply itself, even if a notification has made the kernel
//     ignore that (fuse_do_getattr).
//
// Each read then costs a GETATTR. After a few of those, the mount provokes a SETATTR, whose reply drops no
// pages. Where it cannot, the kernel gets the new mtime once the requests since the last write have cost as
// much as refilling the cache would.

const (
	requestBytes = 64 << 10 // cost as much to bring into the page cache as one request does
	touchCost    = 8        // of provoking a SETATTR, in requests
)

// kernelMtime is guarded by nodeTable.mu. If it is wrong about the kernel, that only drops the pages.
type kernelMtime struct {
	time   time.Time
	lease  any    // under which the file had that time; may be nil
	refill uint64 // the cost of the cached pages, in bytes
	credit uint64 // replies that may still withhold a newer time
	spent  uint64 // those that have, since the last write
}

// set records attributes that the kernel has or will apply.
func (m *kernelMtime) set(attr *client.Attr) {
	if lease := client.LeaseOf(attr); !m.time.Equal(attr.Mtime) {
		*m = kernelMtime{time: attr.Mtime, lease: lease}
	} else if lease != nil {
		m.lease = lease
	}
}

// sameLease reports whether only this mount can have changed the file between m and attr.
func (m *kernelMtime) sameLease(attr *client.Attr) bool {
	return m.lease != nil && m.lease == client.LeaseOf(attr)
}

// count accounts for a READ or WRITE of a file of this size.
func (m *kernelMtime) count(r *pageRequest, size uint64) {
	if r.locksPages() {
		m.refill += r.end - r.start
	}
	if r.write != nil && !r.write.back {
		m.spent = 0
	}
	switch pages := size / uint64(kernelPage); {
	case r.write != nil && r.write.back:
		// A drop writes dirty pages back one by one. That changes the mtime, and so causes the next drop.
		m.credit = 256 + 16*pages
	case r.write != nil: // the limit keeps a scan from costing a request for each page
		m.credit = max(m.credit, min(m.refill/requestBytes, 4+pages/4))
	case r.locksPages():
		m.refill += requestBytes
	}
}

// withholdMtime reports whether it has kept attr's mtime from the kernel. visible: a program may see
// the reply.
func (s *Tracker) withholdMtime(ctx *Request, attr *client.Attr, visible bool) (withheld bool) {
	node := s.Node(attr.Inode)
	s.nodes.with(node, func(n *nodeState) {
		if n.pages == nil || attr.Size < n.maxSize {
			return
		}
		// The request may be a permission check, which uses what the kernel has applied.
		if visible && (n.ownerMoved || n.modeMoved || n.access != accessOf(attr)) {
			return
		}
		m := &n.pages.mtime
		if withheld = m.credit > 0 && m.sameLease(attr) && !m.time.Equal(attr.Mtime); withheld {
			if m.credit, m.spent = m.credit-1, m.spent+1; !visible {
				attr.Mtime = m.time
			}
		}
	})
	if withheld && visible {
		s.awaitUnapplied(ctx, node)
		s.notify(node, -1, 0)
	}
	return withheld
}

// MtimeDue reports whether a SETATTR should give the kernel the withheld mtime now. The attempts become
// rarer if they fail.
func (s *Tracker) MtimeDue(node uint64) (due bool) {
	s.nodes.with(node, func(n *nodeState) {
		if n.pages != nil {
			m := &n.pages.mtime
			due = m.spent >= touchCost && m.spent&(m.spent-1) == 0 && m.credit > touchCost
		}
	})
	return due
}

// setKeepingPages is set for the reply to a SETATTR.
func (m *kernelMtime) setKeepingPages(attr *client.Attr) {
	refill := m.refill
	m.set(attr)
	m.refill = refill
}

// revealMtime follows a change of data other than a WRITE, which is not ordered against READs.
func (t *nodeTable) revealMtime(node uint64) {
	t.with(node, func(*nodeState) { t.pagesOf(node).mtime = kernelMtime{} })
}
