package hosts

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/proto/pb"
)

// thisMachine is an alias of the host that the command runs on. No name has a NUL.
const thisMachine = "\x00"

// maxLag is the number of log records that a master may lack and still be given the leadership.
const maxLag = 1024

// A host is the servers and mounts that go down together.
type host struct {
	name    string
	aliases []string // lower-case names and IP addresses
	masters []*pb.MasterStatus
	nodes   []*pb.NodeStatus // including retired ones, which the cluster never forgets
	mounts  []*pb.SessionStatus
}

// A view is the cluster at one moment.
type view struct {
	*pb.StatusReply
	asked      time.Time // its ages count from some later moment
	hosts      []*host   // by name
	identities []*pb.IdentityInfo
	self       string                     // the identity of this command
	resolve    func(name string) []string // IP addresses, and thisMachine
}

// newView puts servers on one host if their addresses lead to the same machine, or if they state
// the same --host. The kernel's boot ID is of no use: containers share it, and a dead host has none.
func newView(status *pb.StatusReply, resolve func(name string) []string) *view {
	v := &view{StatusReply: status, resolve: resolve}
	for _, m := range status.Masters {
		h := v.merge(v.aliasesOf(hostOf(m.Address)))
		h.masters = append(h.masters, m)
	}
	for _, n := range status.Nodes {
		h := v.merge(append(v.aliasesOf(hostOf(n.Address)), statedHost(n)))
		h.nodes = append(h.nodes, n)
	}
	for _, h := range v.hosts {
		slices.SortFunc(h.nodes, func(a, b *pb.NodeStatus) int { return cmp.Compare(a.Node, b.Node) })
		h.name = h.chooseName()
	}
	servers, clients := slices.Clone(v.hosts), map[string]*host{}
	for _, s := range status.Sessions {
		name, _, ok := parseMount(s)
		if !ok {
			continue
		}
		h := clients[name]
		if h == nil {
			if h = withHostname(servers, name); h == nil {
				h = &host{name: name}
				v.hosts = append(v.hosts, h)
			}
			h.aliases, clients[name] = append(h.aliases, name), h
		}
		h.mounts = append(h.mounts, s)
	}
	slices.SortFunc(v.hosts, func(a, b *host) int { return cmp.Compare(a.name, b.name) })
	return v
}

func (v *view) aliasesOf(name string) []string { return append([]string{name}, v.resolve(name)...) }

// merge makes one host of all that have one of the aliases.
func (v *view) merge(aliases []string) *host {
	all := &host{aliases: slices.Clone(aliases)}
	v.hosts = append(slices.DeleteFunc(v.hosts, func(h *host) bool {
		if !h.hasAlias(aliases...) {
			return false
		}
		all.aliases, all.masters, all.nodes = append(all.aliases, h.aliases...), append(all.masters, h.masters...), append(all.nodes, h.nodes...)
		return true
	}), all)
	slices.Sort(all.aliases)
	all.aliases = slices.Compact(all.aliases)
	return all
}

func (h *host) hasAlias(aliases ...string) bool {
	return slices.ContainsFunc(aliases, func(a string) bool { return slices.Contains(h.aliases, a) })
}

// chooseName prefers the name that 'distrifs status' shows for the chunkservers, if they agree on it.
func (h *host) chooseName() string {
	nodes := h.chunkservers()
	if len(nodes) == 0 && len(h.masters) > 0 {
		return hostOf(h.masters[0].Address)
	} else if len(nodes) == 0 {
		nodes = h.nodes
	}
	newest := nodes[len(nodes)-1]
	if slices.ContainsFunc(nodes, func(n *pb.NodeStatus) bool { return statedHost(n) != statedHost(newest) }) {
		return hostOf(newest.Address)
	}
	return statedHost(newest)
}

// withHostname finds the host whose kernel has a name, as mounts state it. Where servers advertise
// something else, the name of a chunkserver's identity tells.
func withHostname(hosts []*host, name string) *host {
	return first(hosts,
		func(h *host) bool { return h.hasAlias(name) },
		func(h *host) bool {
			return slices.ContainsFunc(h.aliases, func(a string) bool { return isShortFor(a, name) || isShortFor(name, a) })
		},
		func(h *host) bool {
			return slices.ContainsFunc(h.nodes, func(n *pb.NodeStatus) bool {
				return strings.EqualFold(n.Identity, auth.DefaultName(auth.RoleChunkserver, name))
			})
		})
}

// first returns the only host that passes the first test that any passes, or nil.
func first(hosts []*host, tests ...func(*host) bool) *host {
	for _, test := range tests {
		if found := filter(hosts, test); len(found) == 1 {
			return found[0]
		} else if len(found) > 1 {
			break
		}
	}
	return nil
}

func isShortFor(short, long string) bool {
	return strings.HasPrefix(long, short+".") && !strings.Contains(short, ".") && net.ParseIP(long) == nil
}

// find returns the host with a name or an address. The empty name stands for this host.
func (v *view) find(name string) (*host, error) {
	if name == "" {
		if h := first(v.hosts, func(h *host) bool { return h.hasAlias(thisMachine) }); h != nil {
			return h, nil
		}
		return nil, errors.New("no server of the cluster has an address of this host; see 'distrifs hosts'")
	}
	lower := strings.ToLower(strings.Trim(name, "[]"))
	if h := withHostname(v.hosts, lower); h != nil {
		return h, nil
	}
	if h := first(v.hosts, func(h *host) bool { return h.hasAlias(v.resolve(lower)...) }); h != nil {
		return h, nil
	}
	// Only its identities may be left, as after an interrupted retirement.
	h := &host{name: lower, aliases: []string{lower}}
	if slices.ContainsFunc(v.identities, func(id *pb.IdentityInfo) bool { return v.owns(h, id) }) {
		return h, nil
	}
	return nil, fmt.Errorf("%q is not the name of exactly one host; see 'distrifs hosts'", name)
}

// chunkservers leaves out those that are retired and stopped.
func (h *host) chunkservers() []*pb.NodeStatus {
	return filter(h.nodes, func(n *pb.NodeStatus) bool { return n.Alive || !diagnosis.Emptied(n) })
}

func (h *host) servers() int { return len(h.masters) + len(h.chunkservers()) }

func (h *host) running() int {
	return len(filter(h.masters, (*pb.MasterStatus).GetReachable)) + len(filter(h.nodes, (*pb.NodeStatus).GetAlive))
}

func (h *host) inMaintenance() bool {
	return slices.ContainsFunc(h.chunkservers(), func(n *pb.NodeStatus) bool { return n.Maintenance != 0 })
}

func (h *host) leads() bool {
	return slices.ContainsFunc(h.masters, func(m *pb.MasterStatus) bool { return m.Role == "leader" })
}

func (h *host) catchingUp() bool {
	return slices.ContainsFunc(h.masters, func(m *pb.MasterStatus) bool { return m.Reachable && (!votes(m) || m.Lag > maxLag) }) ||
		slices.ContainsFunc(h.chunkservers(), func(n *pb.NodeStatus) bool { return n.Reporting || n.Awaited })
}

// replaced returns the dead chunkservers at whose address a newer one runs.
func (h *host) replaced() []*pb.NodeStatus {
	return filter(h.chunkservers(), func(old *pb.NodeStatus) bool {
		return !old.Alive && slices.ContainsFunc(h.nodes, func(n *pb.NodeStatus) bool { return n.Node > old.Node && n.Address == old.Address })
	})
}

func votes(m *pb.MasterStatus) bool { return m.Role != "learner" }

func isSound(m *pb.MasterStatus) bool { return votes(m) && m.Reachable && m.Fault == "" }

var mountName = regexp.MustCompile(`(?s)^(\S+) pid \d+ mount (.*)`)

// parseMount reads the description that a mount gives of itself.
func parseMount(s *pb.SessionStatus) (hostname, path string, ok bool) {
	if match := mountName.FindStringSubmatch(s.Client); match != nil {
		return strings.ToLower(match[1]), match[2], true
	}
	return "", "", false
}

func hostOf(address string) string {
	if name, _, err := net.SplitHostPort(address); err == nil {
		address = name
	}
	return strings.ToLower(address)
}

func statedHost(n *pb.NodeStatus) string { return cmp.Or(strings.ToLower(n.Host), hostOf(n.Address)) }

func filter[T any](all []T, keep func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(all), func(v T) bool { return !keep(v) })
}
