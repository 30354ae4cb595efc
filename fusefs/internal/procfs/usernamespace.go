package procfs

import (
	"bytes"
	"errors"
	"os"
)

// userNamespace lists the ids, as the mount sees them, that a caller's user namespace maps. The
// caller's capabilities apply only to their inodes. Nil is the mount's own namespace.
type userNamespace struct{ uids, gids idRanges }

type idRanges []idRange

// idRange is a line of an ID map. first is the outer ID.
type idRange struct{ inner, first, count uint32 }

// contains reports whether the namespace maps both IDs.
func (n *userNamespace) contains(uid, gid uint32) bool {
	return n == nil || n.uids.contains(uid) && n.gids.contains(gid)
}

func (r idRanges) contains(id uint32) bool { return r.inward(id) != NoID }

// inward translates an outer ID. It returns NoID for one that is not mapped.
func (r idRanges) inward(id uint32) uint32 {
	for _, r := range r {
		if id >= r.first && id-r.first < r.count {
			return r.inner + (id - r.first)
		}
	}
	return NoID
}

// inwardRanges translates the outer IDs of other ranges, as far as they are mapped.
func (r idRanges) inwardRanges(others idRanges) (translated idRanges) {
	for _, r := range r {
		for _, o := range others {
			if from, to := max(r.first, o.first), min(r.first+r.count, o.first+o.count); from < to {
				translated = append(translated, idRange{o.inner + (from - o.first), r.inner + (from - r.first), to - from})
			}
		}
	}
	return translated
}

// readUserNamespace reads the maps in a thread's /proc directory. It compares maps, not ns/user
// links, because reading those needs the right to trace the thread.
func readUserNamespace(thread uint32) (*userNamespace, error) {
	own, ownErr := os.ReadFile("/proc/self/uid_map")
	if errors.Is(ownErr, os.ErrNotExist) { // a kernel without user namespaces
		return nil, nil
	}
	uids, err := os.ReadFile(pathOf(thread, "uid_map"))
	if err = errors.Join(ownErr, err); err != nil || bytes.Equal(uids, own) {
		return nil, err
	}
	gids, err := os.ReadFile(pathOf(thread, "gid_map"))
	return &userNamespace{parseIDMap(uids), parseIDMap(gids)}, err
}

// parseIDMap reads lines of "inside outside count", see user_namespaces(7).
func parseIDMap(text []byte) (ranges idRanges) {
	for line := range bytes.Lines(text) {
		if fields := parseIDs(line); len(fields) == 3 {
			ranges = append(ranges, idRange{fields[0], fields[1], fields[2]})
		}
	}
	return ranges
}
