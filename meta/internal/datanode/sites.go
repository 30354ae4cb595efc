package datanode

import (
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func siteOf(req *pb.RegisterDataNodeRequest) proto.Site {
	return proto.Site{Host: req.Host, Rack: req.Rack, Labels: req.Labels}
}

// logSite logs a chunkserver's site if it has changed.
func (s *Service) logSite(node proto.NodeID, site proto.Site) error {
	var due bool
	s.cfg.Store.Read(func(st *state.State) { due = !st.Site(node).Equal(site) })
	if !due {
		return nil
	}
	_, err := s.cfg.Store.Propose(&state.SetSite{Node: node, Site: site})
	return err
}
