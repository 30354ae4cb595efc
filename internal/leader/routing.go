package leader

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/internal/callstream"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
)

// maxMembers bounds the connections, given and learned.
const maxMembers = 2 * MaxAddresses

// update runs change under c.mu, and then derives the members and the route from the views.
func (c *Conn) update(change func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change()
	if c.updated != nil {
		close(c.updated)
		c.updated = nil
	}
	if c.ctx.Err() != nil {
		return
	}
	var leader *member
	refusal := c.ambiguity()
	if refusal == nil {
		leader = c.choose()
	}
	if leader == nil {
		c.keepRedialing()
	} else {
		c.redials.Reset()
	}
	if leader != nil && c.cluster == "" {
		c.cluster = leader.view.Cluster
	}
	c.met = c.met || slices.ContainsFunc(c.members, c.trusts)
	dropped := c.learn(leader)
	c.publish()

	if leader == nil && refusal == nil {
		leader, refusal = c.fallback()
	}
	if old := c.route.Load(); old.member != leader || (old.refusal == nil) != (refusal == nil) {
		c.route.Store(c.newRoute(leader, refusal))
		old.end()
	}
	for _, m := range dropped { // after the route has ended, so that its calls get Unavailable
		m.drop()
	}
	if !syncx.IsClosed(c.contacted) && slices.ContainsFunc(c.members, func(m *member) bool { return m.tried }) {
		close(c.contacted)
	}
}

func (c *Conn) newRoute(m *member, refusal error) *route {
	ctx, end := context.WithCancel(c.ctx)
	r := &route{member: m, refusal: refusal, ctx: ctx, end: end}
	if m != nil {
		r.calls = callstream.NewClient(ctx, m.conn)
	}
	return r
}

// trusts reports whether m has a view that may be of the caller's cluster.
func (c *Conn) trusts(m *member) bool {
	return m.view != nil && (c.cluster == "" || m.view.Cluster == "" || m.view.Cluster == c.cluster)
}

// inGroup reports whether m has a view that lists another member.
func (m *member) inGroup() bool {
	return slices.ContainsFunc(m.view.GetAddresses(), func(a string) bool { return a != m.view.Address })
}

// ambiguity refuses a list that leads to two clusters, unless the caller knows its own. A lone master
// does not count beside a group, because it may be a member that was wiped.
func (c *Conn) ambiguity() error {
	if c.cluster != "" {
		return nil
	}
	anyGroup := slices.ContainsFunc(c.members, (*member).inGroup)
	var first *member
	for _, m := range c.members {
		switch {
		case m.view.GetCluster() == "" || m.inGroup() != anyGroup:
		case first == nil:
			first = m
		case m.view.Cluster != first.view.Cluster:
			return proto.E(proto.WrongCluster, "connect to master", c.given, fmt.Sprintf(
				"%s belongs to cluster %s, but %s to cluster %s; list the masters of one cluster",
				printable.Name(first.address), printable.Name(first.view.Cluster), printable.Name(m.address), printable.Name(m.view.Cluster)))
		}
	}
	return nil
}

// awaitsOutsider reports whether a given address that m does not list may yet reveal another cluster.
func (c *Conn) awaitsOutsider(m *member) bool {
	return c.cluster == "" && !c.discovered && slices.ContainsFunc(c.members, func(other *member) bool {
		return other.given && !other.tried && !slices.Contains(m.view.Addresses, other.address)
	})
}

// choose returns the member that serves with the highest epoch, or nil.
func (c *Conn) choose() (best *member) {
	// A master that has lost its disk may come back as a new cluster of one. So a lone master of an
	// unconfirmed cluster is chosen only if no group answers at the other addresses. A group of its
	// own cluster confirms it: that is a restored master beside a survivor of the old group.
	groupPossible := slices.ContainsFunc(c.members, func(m *member) bool {
		return c.trusts(m) && m.inGroup() || !m.tried && !c.discovered
	})
	current := c.route.Load().member
	for _, m := range c.members {
		if !c.trusts(m) || !m.view.Serving || c.awaitsOutsider(m) {
			continue
		}
		vouches := func(other *member) bool { return other.inGroup() && other.view.Cluster == m.view.Cluster }
		confirmed := m.view.Cluster != "" && (c.cluster != "" || slices.ContainsFunc(c.members, vouches))
		if !confirmed && !m.inGroup() && groupPossible {
			continue
		}
		if best == nil || m.view.Epoch > best.view.Epoch || m.view.Epoch == best.view.Epoch && m == current {
			best = m
		}
	}
	return best
}

// learn connects to the addresses that members announce. If there is a leader, it also removes and
// returns the learned members that are no longer announced.
func (c *Conn) learn(leader *member) (dropped []*member) {
	var announced []string
	for _, m := range c.members {
		if c.trusts(m) {
			// Followers count too: they may know of a successor to a leader that has gone silent.
			for _, address := range m.view.Addresses[:min(len(m.view.Addresses), MaxAddresses)] {
				aliased := func(other *member) bool { return other.given && c.trusts(other) && other.view.Address == address }
				if address != m.view.Address && !slices.ContainsFunc(c.members, aliased) {
					announced = append(announced, address)
				}
			}
		}
	}
	if leader != nil {
		c.members = slices.DeleteFunc(c.members, func(m *member) bool {
			obsolete := !m.given && m != leader && !slices.Contains(announced, m.address)
			if obsolete {
				dropped = append(dropped, m)
			}
			return obsolete
		})
	}
	for _, address := range announced {
		c.addLearned(address)
	}
	return dropped
}

func (c *Conn) addLearned(address string) {
	known := slices.ContainsFunc(c.members, func(m *member) bool { return m.address == address })
	if !known && len(c.members) < maxMembers {
		_ = c.add(address, false) // the options are valid, so only this address is unusable
	}
}

// fallback decides what calls do when no member is known to serve.
func (c *Conn) fallback() (*member, error) {
	switch {
	case len(c.members) == 0: // Dial is failing
		return nil, nil
	case len(c.members) == 1 && (c.met || !c.members[0].inGroup()):
		return c.members[0], nil
	case c.refusal() != nil:
		return nil, c.refusal()
	case c.met || slices.ContainsFunc(c.members, func(m *member) bool { return m.view == nil }):
		return nil, nil
	}
	// Every address is another cluster's, and its followers would only answer Unavailable.
	return nil, proto.E(proto.WrongCluster, "connect to master", c.given,
		"it belongs to cluster "+printable.Name(c.members[0].view.Cluster)+", not to "+c.cluster+": check the address")
}

// refusal returns why no member talks to this process, if waiting will not change that. Once it has
// met its cluster, a stranger at one address is no reason to give up on the others.
func (c *Conn) refusal() (refusal error) {
	for _, m := range c.members {
		if m.view != nil || !m.tried {
			return nil
		}
		if refusal == nil && (!c.met || proto.KindOf(m.refusal) == proto.Unauthenticated) {
			refusal = m.refusal
		}
	}
	return refusal
}

// Err returns why there is no route, as one line with what each member says. It returns nil if
// there is one.
func (c *Conn) Err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if r := c.route.Load(); r.member != nil || r.refusal != nil {
		return r.refusal
	}
	var reasons []string
	addresses := map[string][]string{}
	for _, m := range c.members {
		reason := c.reason(m)
		if addresses[reason] == nil {
			reasons = append(reasons, reason)
		}
		addresses[reason] = append(addresses[reason], printable.Name(m.address))
	}
	for i, reason := range reasons {
		reasons[i] = strings.Join(addresses[reason], ", ") + ": " + reason
	}
	return proto.E(proto.Unavailable, "", "", "no master is the leader ("+strings.Join(reasons, "; ")+")")
}

func (c *Conn) reason(m *member) string {
	switch {
	case m.refusal != nil:
		return printable.Name(proto.ToFailure(m.refusal).Detail)
	case m.answer != "":
		return printable.Name(m.answer)
	case m.view == nil:
		return "unreachable"
	case !c.trusts(m):
		return "belongs to another cluster, " + printable.Name(m.view.Cluster)
	case m.view.Serving:
		return "serves alone, outside the group"
	case m.view.Reason == "":
		return "not serving"
	}
	return printable.Name(m.view.Reason)
}
