package coherence

import (
	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/distrifs/distrifs/fusefs/internal/backend"
	"github.com/distrifs/distrifs/proto"
)

// AppendPath appends the inodes of a node's last known path, from the node up to the root. complete is
// false if a part is unknown, or if the node is a file with several names.
func (s *Tracker) AppendPath(path []proto.InodeID, node uint64) (_ []proto.InodeID, complete bool) {
	s.nodes.mu.Lock()
	defer s.nodes.mu.Unlock()
	for range maxDepth {
		path = append(path, s.Inode(node))
		at, isDir := s.nodes.lastName(node)
		if at.Dir == 0 || !isDir && len(s.nodes.nodes[node].names) > 1 {
			break
		}
		node = at.Dir
	}
	return path, node == fuse.FUSE_ROOT_ID && path[len(path)-1] == s.root
}

// MayHaveEntry reports whether the kernel has got one of its nodes under a name. It looks at all nodes.
func (s *Tracker) MayHaveEntry(at backend.Entry) bool {
	s.nodes.mu.Lock()
	defer s.nodes.mu.Unlock()
	for _, n := range s.nodes.nodes {
		for _, seen := range n.names {
			if seen.at.Name == at.Name && s.Inode(seen.at.Dir) == at.Dir {
				return true
			}
		}
	}
	return false
}
