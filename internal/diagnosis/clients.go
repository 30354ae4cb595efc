package diagnosis

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"

	"github.com/distrifs/distrifs/proto/pb"
)

// crowded reports whether 80% of a limit is used. A limit of 0 is unknown.
func crowded[T uint32 | uint64](used, limit T) bool {
	return limit > 0 && uint64(used)*5 >= uint64(limit)*4
}

func usedOf[T uint32 | uint64](used, limit T) string {
	return humanize.Comma(int64(used)) + " of " + humanize.Comma(int64(limit))
}

// clients warns of the limits that a growing number of clients reaches.
func (j *judge) clients() {
	const raise = "Raise the open file limit (LimitNOFILE) and restart it: a server admits three quarters of that, " +
		"less a chunkserver's --open-chunks, and at most 65,536."
	limits := j.ClientLimits
	if n := uint32(len(j.Sessions)); crowded(n, limits.GetSessions()) {
		j.add(Warning, "many_sessions", "The cluster has "+usedOf(n, limits.Sessions)+" possible sessions.",
			"Unmount what is not needed; see 'distrifs sessions list'. Further clients are refused at the limit.")
	}
	byIdentity := map[string]uint32{}
	for _, s := range j.Sessions {
		byIdentity[s.Identity]++
	}
	if names := filter(slices.Sorted(maps.Keys(byIdentity)), func(name string) bool {
		return name != "" && crowded(byIdentity[name], limits.GetSessionsPerIdentity())
	}); len(names) > 0 {
		j.add(Warning, "many_sessions", listed(names, "identity is near its limit on sessions", "identities are near their limit on sessions",
			func(name string) string {
				return name + " (" + usedOf(byIdentity[name], limits.SessionsPerIdentity) + ")"
			}),
			"Give some of those clients an identity of their own; see 'distrifs join'.")
	}
	if crowded(j.Connections, limits.GetConnections()) {
		j.add(Warning, "many_connections", "The leader has "+usedOf(j.Connections, limits.Connections)+" possible connections.", raise)
	}
	if nodes := filter(j.Nodes, func(n *pb.NodeStatus) bool {
		return n.Alive && crowded(n.Process.GetConnections(), n.Process.GetMaxConnections())
	}); len(nodes) > 0 {
		j.add(Warning, "many_connections", listed(nodes, "chunkserver is near its limit on connections", "chunkservers are near their limit on connections",
			func(n *pb.NodeStatus) string {
				return fmt.Sprintf("%s with %s", nodeName(n), usedOf(n.Process.Connections, n.Process.MaxConnections))
			}), raise)
	}
	if crowded(j.Leases, limits.GetLeases()) { // caches fill up in normal use, and nothing is refused
		j.add(OK, "many_leases", "Clients hold "+usedOf(j.Leases, limits.Leases)+" possible leases. At the limit, the oldest are recalled.",
			"If clients then ask the master too often, give the masters more memory.")
	}
}

// failedCloses warns of write errors that came too late for close(2).
func (j *judge) failedCloses() {
	if mounts := filter(j.Sessions, func(s *pb.SessionStatus) bool { return s.FailedCloses > 0 }); len(mounts) > 0 {
		j.add(Warning, "failed_closes", listed(mounts, "mount has lost data of closed files", "mounts have lost data of closed files",
			func(s *pb.SessionStatus) string { return fmt.Sprintf("%s (%d)", ClientHost(s.Client), s.FailedCloses) }),
			"The mount's log has the inodes and the cause; write those files again. The warning lasts for an hour, or until the mount ends.")
	}
}

// ClientHost returns the first word of a client's name, which is its host. The rest may name a
// program or a mount point.
func ClientHost(name string) string {
	if end := strings.IndexAny(name, " :/"); end >= 0 {
		return cmp.Or(name[:end], "a client")
	}
	return name
}
