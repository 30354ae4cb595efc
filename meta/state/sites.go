package state

import (
	"maps"
	"slices"

	"github.com/distrifs/distrifs/proto"
)

// SetSite records the host, rack and labels of a chunkserver, so that a new leader can judge the
// placement of replicas on servers that are down. It needs feature level 6.
type SetSite struct {
	Node proto.NodeID
	Site proto.Site
}

// Op returns the operation code.
func (*SetSite) Op() Op { return OpSetSite }

// Encode appends the payload to dst.
func (c *SetSite) Encode(dst []byte) []byte {
	p := (*put)(&dst)
	p.u32(uint32(c.Node))
	p.bytes([]byte(c.Site.Host))
	p.bytes([]byte(c.Site.Rack))
	p.u32(uint32(len(c.Site.Labels)))
	for _, label := range c.Site.Labels {
		p.bytes([]byte(label))
	}
	return dst
}

func (t *take) setSite() *SetSite {
	c := &SetSite{Node: proto.NodeID(t.u32()), Site: proto.Site{Host: string(t.bytes()), Rack: string(t.bytes())}}
	for range t.count(4) {
		c.Site.Labels = append(c.Site.Labels, string(t.bytes()))
	}
	return c
}

// Site returns the logged site of a chunkserver.
func (s *State) Site(node proto.NodeID) proto.Site { return s.sites[node] }

func (t *tables) validSite(c *SetSite) bool {
	return t.level >= proto.FeatureLevel6 && c.Node != 0 && uint32(c.Node) < t.nodes.length && c.Site.Validate() == nil
}

func (s *State) applySetSite(c *SetSite) Result {
	if !s.validSite(c) {
		return Result{Kind: proto.Invalid}
	}
	s.sites = maps.Clone(s.sites) // snapshots share the map
	if s.sites[c.Node] = c.Site; c.Site.Equal(proto.Site{}) {
		delete(s.sites, c.Node)
	}
	return Result{Node: c.Node}
}

func (w *checkpointWriter) sites(t *tables) {
	w.begin(sectionSites)
	for _, node := range slices.Sorted(maps.Keys(t.sites)) {
		w.put = (&SetSite{node, t.sites[node]}).Encode(w.put)
		w.next()
	}
}

func (l *loader) loadSite() {
	c := l.setSite()
	l.inOrder(uint32(c.Node), false)
	l.check(l.validSite(c) && !c.Site.Equal(proto.Site{}), "a chunkserver's site out of range")
	l.sites[c.Node] = c.Site
}
