package datanode

import (
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func siteOf(req *pb.RegisterDataNodeRequest) proto.Site {
	return proto.Site{Host: req.Host, Rack: req.Rack, Labels: req.Labels}
}

// logSite logs a chunkserver's site if it has changed. Below feature level 6 only the registry has it.
func (s *Service) logSite(node proto.NodeID, site proto.Site) error {
	var due bool
	s.cfg.Store.Read(func(st *state.State) { due = st.FeatureLevel() >= proto.FeatureLevel6 && !st.Site(node).Equal(site) })
	if !due {
		return nil
	}
	_, err := s.cfg.Store.Propose(&state.SetSite{Node: node, Site: site})
	return err
}

// LogSites logs the sites of the chunkservers that registered before the feature level was raised.
func (s *Service) LogSites() (err error) {
	var nodes []state.NodeInfo
	s.cfg.Store.Read(func(st *state.State) { nodes = st.Nodes() })
	for _, n := range nodes {
		if err == nil && s.registering.tryLock(n.Instance) { // a registration logs the site itself
			err = s.logSite(n.ID, s.cfg.Nodes.Site(n.ID))
			s.registering.unlock(n.Instance)
		}
	}
	return err
}
