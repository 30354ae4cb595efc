package meta

import (
	"fmt"
	"strings"
	"sync"

	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// maxNamedPeers bounds the list in an error message.
const maxNamedPeers = 20

// peerLevels holds the feature levels of the peers that this master has admitted.
type peerLevels struct {
	mu       sync.Mutex // a leaf
	nodes    map[proto.NodeID]*pb.LevelRange
	sessions map[proto.SessionID]*pb.LevelRange
}

func newPeerLevels() *peerLevels {
	return &peerLevels{nodes: map[proto.NodeID]*pb.LevelRange{}, sessions: map[proto.SessionID]*pb.LevelRange{}}
}

func (p *peerLevels) setNode(id proto.NodeID, stated *pb.LevelRange) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.nodes[id] = proto.LevelRangeOf(stated).Wire()
}

func (p *peerLevels) setSession(one *session, stated *pb.LevelRange) {
	p.mu.Lock()
	defer p.mu.Unlock()
	select {
	case <-one.ended: // nothing would remove the entry
	default:
		p.sessions[one.id] = proto.LevelRangeOf(stated).Wire()
	}
}

func (p *peerLevels) forgetSession(id proto.SessionID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.sessions, id)
}

// ofNode and ofSession return nil for a peer that has not connected since the start.
func (p *peerLevels) ofNode(id proto.NodeID) *pb.LevelRange {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.nodes[id]
}

func (p *peerLevels) ofSession(id proto.SessionID) *pb.LevelRange {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.sessions[id]
}

func (m *Master) featureLevel() (level proto.FeatureLevel) {
	m.machine.read(func(st *state.State) { level = st.FeatureLevel() })
	return level
}

// initFeatureLevel sets the level of a cluster that has never served.
func (m *Master) initFeatureLevel() error {
	if m.machine.config().Epoch != 0 || m.cfg.InitialFeatureLevel <= m.featureLevel() {
		return nil
	}
	_, err := m.propose(&state.RaiseFeatureLevel{Level: m.cfg.InitialFeatureLevel})
	return err
}

// checkPeerLevels refuses a peer that cannot work at the cluster's level. Level 2 changes only
// the master's own files, so programs built for level 1 remain welcome.
func (m *Master) checkPeerLevels(op, peer string, stated *pb.LevelRange) error {
	level, supported := m.featureLevel(), proto.LevelRangeOf(stated)
	if supported.Overlaps(proto.LevelRange{Min: proto.FeatureLevel1, Max: level}) {
		return nil
	}
	return proto.E(proto.NotSupported, op, peer, fmt.Sprintf(
		"it supports feature %v and the cluster is at level %d: upgrade the cluster first", supported, level))
}

// clientLevel is the cluster's level, lowered to what every live session is known to support.
// Behavior that older clients must not meet depends on this, not on featureLevel.
func (m *Master) clientLevel() proto.FeatureLevel {
	level := m.featureLevel()
	m.sessions.mu.RLock()
	defer m.sessions.mu.RUnlock()
	for id := range m.sessions.byID {
		level = min(level, proto.LevelRangeOf(m.levels.ofSession(id)).Max)
	}
	return level
}

// addLevels completes a status that already lists the peers.
func (m *Master) addLevels(status *pb.StatusReply) {
	status.FeatureLevel, status.Levels = uint32(m.featureLevel()), proto.SupportedLevels().Wire()
	for _, n := range status.Nodes {
		n.Levels = m.levels.ofNode(proto.NodeID(n.Node))
	}
	for _, s := range status.Sessions {
		s.Levels = m.levels.ofSession(proto.SessionID(s.Session))
	}
}

// peersLacking describes the peers that are not known to support a level.
func (m *Master) peersLacking(level proto.FeatureLevel) (peers []string) {
	check := func(peer string, stated *pb.LevelRange) {
		if stated == nil {
			peers = append(peers, peer+" has not connected since the master started")
		} else if supported := proto.LevelRangeOf(stated); !supported.Contains(level) {
			peers = append(peers, fmt.Sprintf("%s supports %v", peer, supported))
		}
	}
	for _, n := range m.nodes.Status() {
		if n.Alive || !n.Decommissioned {
			check(fmt.Sprintf("chunkserver %d (%q)", n.Node, n.Address), m.levels.ofNode(proto.NodeID(n.Node)))
		}
	}
	var sessions []*pb.SessionStatus
	m.machine.read(func(st *state.State) { sessions = m.sessions.status(st.Reserved) })
	for _, s := range sessions {
		check(fmt.Sprintf("session %d (%q)", s.Session, s.Client), m.levels.ofSession(proto.SessionID(s.Session)))
	}
	return peers
}

// raiseFeatureLevel completes an upgrade. Asking for the current level does nothing.
func (m *Master) raiseFeatureLevel(req *pb.OperateRequest) error {
	level, current := proto.FeatureLevel(req.FeatureLevel), m.featureLevel()
	refuse := func(kind proto.Kind, format string, args ...any) error {
		return proto.E(kind, "raise feature level", fmt.Sprintf("to %d", level), fmt.Sprintf(format, args...))
	}
	switch {
	case req.Move != pb.Move_MOVE_NONE:
		return refuse(proto.Invalid, "the request also names a move")
	case level == current:
		return nil
	case level < current:
		return refuse(proto.Invalid, "the cluster is at level %d, which cannot be lowered", current)
	case !proto.SupportedLevels().Contains(level):
		return refuse(proto.NotSupported, "the master supports %v", proto.SupportedLevels())
	}
	if peers := m.peersLacking(level); len(peers) > 0 {
		if more := len(peers) - maxNamedPeers; more > 0 {
			peers = append(peers[:maxNamedPeers], fmt.Sprintf("and %d more", more))
		}
		return refuse(proto.Busy, "first upgrade, unmount or decommission these: %s", strings.Join(peers, "; "))
	}
	if _, err := m.propose(&state.RaiseFeatureLevel{Level: level}); err != nil {
		return refuse(proto.KindOf(err), "%v", err)
	}
	m.log.Info("feature level raised", "from", current, "to", level)
	return nil
}
