package coherence

import (
	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/posix"
)

// The kernel checks ownership against the owner and group that it was told last, and an
// invalidation does not make it ask again.

// KnownAccess returns the mode, owner and group that the kernel was last told, or zeros if that is
// unknown. Of several nodes it prefers one that differs from attr. settled: the kernel has known only
// attr's owner and group since it last changed the inode, so no check in progress can have used others.
// modeMoved: it has known another mode since then.
func (s *Tracker) KnownAccess(attr *client.Attr) (known posix.Inode, settled, modeMoved bool) {
	s.nodes.mu.Lock()
	defer s.nodes.mu.Unlock()
	nodes := s.nodesOf(attr.Inode)
	settled = len(nodes) > 0
	for _, node := range nodes {
		n := s.nodes.nodes[node]
		known = posix.Inode{Mode: n.access.mode, UID: n.access.uid, GID: n.access.gid}
		if known.Mode == 0 || known.UID != attr.UID || known.GID != attr.GID {
			return known, false, true
		}
		settled, modeMoved = settled && !n.ownerMoved, modeMoved || n.modeMoved || known.Mode != attr.Mode
	}
	return known, settled, modeMoved
}

// noteOwner precedes the update of n.access, which ignored says will not happen.
func (n *nodeState) noteOwner(attr *client.Attr, ignored bool) {
	n.modeMoved = n.modeMoved || n.access != access{} && n.access.mode != attr.Mode
	if n.access == (access{}) {
		n.ownerMoved = n.ownerMoved || ignored
	} else if n.access.uid != attr.UID || n.access.gid != attr.GID {
		n.ownerMoved = true
	}
}
