package coherence

import (
	"runtime"
	"slices"
	"strings"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/distrifs/distrifs/fusefs/internal/backend"
	"github.com/distrifs/distrifs/proto"
)

// maxDepth ends a path early. Renames by other mounts can make the last names form a cycle.
const maxDepth = 64

// lastName returns the entry under which the kernel last got a node. nodeTable.mu is held.
func (t *nodeTable) lastName(id uint64) (at Place, isDir bool) {
	switch n := t.nodes[id]; {
	case n == nil || id == fuse.FUSE_ROOT_ID:
	case n.dentry != nil:
		return n.dentry.at, true
	case len(n.names) > 0:
		return n.names[len(n.names)-1].at, false
	}
	return Place{}, false
}

// PathOf returns the last known path of a node, for people. It leads down from top, which is the
// root unless a name is unknown, and has a slash before each name. aliased says that the kernel
// knows the node by other names too.
func (s *Tracker) PathOf(node uint64) (top proto.InodeID, below string, aliased bool) {
	s.nodes.mu.Lock()
	defer s.nodes.mu.Unlock()
	top, below = s.pathOf(node)
	n := s.nodes.nodes[node]
	return top, below, n != nil && len(n.names) > 1
}

func (s *Tracker) pathOf(node uint64) (top proto.InodeID, below string) {
	for range maxDepth {
		at, _ := s.nodes.lastName(node)
		if at.Dir == 0 {
			break
		}
		node, below = at.Dir, "/"+at.Name+below
	}
	return s.Inode(node), below
}

// PathForLog returns the last known path of an inode below the mount point. ok is false if it has none.
// Whoever logs may hold the table's lock, so this gives up rather than wait.
func (s *Tracker) PathForLog(ino proto.InodeID) (path string, ok bool) {
	const attempts = 1000
	for attempt := 0; !s.nodes.mu.TryLock(); attempt++ {
		if attempt == attempts {
			return "", false
		}
		runtime.Gosched()
	}
	defer s.nodes.mu.Unlock()
	top, below := s.pathOf(s.Node(ino))
	if top != s.root {
		return "..." + below, below != ""
	}
	return strings.TrimPrefix(below, "/"), true
}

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

// MayBeBelow reports whether the last known path of a node passes through a directory, or is incomplete.
func (s *Tracker) MayBeBelow(node, dir uint64) bool {
	path, complete := s.AppendPath(nil, node)
	return !complete || slices.Contains(path, s.Inode(dir))
}

// DirectoryOf returns the last known directory of a file, and any other node itself. It is no alias.
func (s *Tracker) DirectoryOf(node uint64) uint64 {
	s.nodes.mu.Lock()
	defer s.nodes.mu.Unlock()
	if at, isDir := s.nodes.lastName(node); at.Dir != 0 && !isDir {
		node = at.Dir
	}
	return s.Node(s.Inode(node))
}

// InAppend reports whether a lease is pinned for the next WRITE of a node; see appends.go.
func (s *Tracker) InAppend(node uint64) bool {
	_, pinned := s.appendPins.Load(node)
	return pinned
}
