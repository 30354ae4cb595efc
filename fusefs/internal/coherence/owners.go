package coherence

import "github.com/distrifs/distrifs/client"

// The kernel checks ownership against the owner and group that it was told last, and an
// invalidation does not make it ask again.

// KnowsOwner reports whether the kernel was last told the owner and group in attr. settled: it has
// known no others since it last changed the inode, so no check in progress can have used others.
func (s *Tracker) KnowsOwner(attr *client.Attr) (current, settled bool) {
	s.nodes.mu.Lock()
	defer s.nodes.mu.Unlock()
	nodes := s.nodesOf(attr.Inode)
	current, settled = len(nodes) > 0, len(nodes) > 0
	for _, node := range nodes {
		n := s.nodes.nodes[node]
		current = current && n.access != access{} && n.access.uid == attr.UID && n.access.gid == attr.GID
		settled = settled && current && !n.ownerMoved
	}
	return current, settled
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
