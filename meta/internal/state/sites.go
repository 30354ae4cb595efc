package state

import (
	"maps"
	"slices"

	"github.com/distrifs/distrifs/proto"
)

// Site returns the logged site of a chunkserver.
func (s *State) Site(node proto.NodeID) proto.Site { return s.sites[node] }

func (c *SetSite) valid(t *tables) bool {
	return t.level >= 6 && c.Node != 0 && uint32(c.Node) < t.nodes.length && c.Site.Validate() == nil
}

// SetSite records the host, rack and labels of a chunkserver, so that a new leader can judge the
// placement of replicas on servers that are down. It needs feature level 6.
type SetSite struct {
	Node proto.NodeID
	Site proto.Site
}

func (*SetSite) Op() Op                     { return OpSetSite }
func (c *SetSite) Encode(dst []byte) []byte { return encode(c, dst) }

func (c *SetSite) fields(f codec) codec {
	return listOf(f.node(&c.Node).text(&c.Site.Host).text(&c.Site.Rack), &c.Site.Labels, 4, codec.text)
}

func (c *SetSite) apply(s *State) Result {
	if !c.valid(&s.tables) {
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
	c := loadCommand[SetSite](l)
	l.inOrder(uint32(c.Node), false)
	l.check(c.valid(&l.tables) && !c.Site.Equal(proto.Site{}), "a chunkserver's site out of range")
	l.sites[c.Node] = c.Site
}
