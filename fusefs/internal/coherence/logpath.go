package coherence

import (
	"runtime"
	"slices"
	"strings"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/distrifs/distrifs/proto"
)

const (
	maxLogPath      = 4096 // bytes
	logPathAttempts = 1000
)

// PathForLog returns the path below the mount point under which the kernel last got an inode. ok is
// false if it has none. Whoever logs may hold the table's lock, so this gives up rather than wait.
func (s *Tracker) PathForLog(ino proto.InodeID) (path string, ok bool) {
	for attempt := 0; !s.nodes.mu.TryLock(); attempt++ {
		if attempt == logPathAttempts {
			return "", false
		}
		runtime.Gosched()
	}
	defer s.nodes.mu.Unlock()
	var names []string
	for node, length := s.Node(ino), 0; node != fuse.FUSE_ROOT_ID; {
		n := s.nodes.nodes[node]
		if n == nil || len(n.names) == 0 || length > maxLogPath { // outdated names can form a cycle
			names = append(names, "...")
			break
		}
		at := n.names[len(n.names)-1].at
		node, names, length, ok = at.Dir, append(names, at.Name), length+len(at.Name)+1, true
	}
	slices.Reverse(names)
	return strings.Join(names, "/"), ok || len(names) == 0
}
