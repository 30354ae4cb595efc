package feature

import (
	"fmt"
	"log/slog"
	"strings"
	"sync"

	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// maxNamedPeers bounds the list in an error message.
const maxNamedPeers = 20

// Nodes lists the chunkservers.
type Nodes interface {
	Status() []*pb.NodeStatus
}

// Sessions lists the client sessions, with the levels that they stated.
type Sessions interface {
	Status(st *state.State) []*pb.SessionStatus
}

// Masters lists the members of the group of masters.
type Masters interface {
	Status() []*pb.MasterStatus
}

// Levels checks the peers of one term against the cluster's level.
type Levels struct {
	store    *store.Store
	nodes    Nodes
	sessions Sessions
	masters  Masters
	log      *slog.Logger

	mu     sync.Mutex
	stated map[proto.NodeID]*pb.LevelRange
}

// New returns Levels that know no chunkserver's range yet.
func New(st *store.Store, nodes Nodes, sessions Sessions, masters Masters, log *slog.Logger) *Levels {
	return &Levels{store: st, nodes: nodes, sessions: sessions, masters: masters, log: log, stated: map[proto.NodeID]*pb.LevelRange{}}
}

// Check refuses a peer that is older than 0.5.0, or too new for the cluster's level. A client of
// 0.5.0 may stay at a higher level, because it meets only what it has asked for.
func (l *Levels) Check(role string, stated *pb.LevelRange) error {
	level, supported := l.store.FeatureLevel(), proto.LevelRangeOf(stated)
	if supported.Min > level {
		return proto.E(proto.NotSupported, "", "", fmt.Sprintf(
			"this %s supports feature %v and the cluster is at level %d: upgrade the cluster first", role, supported, level))
	}
	return proto.CheckRelease(role, supported)
}

// SetNode records the range of a chunkserver that has registered.
func (l *Levels) SetNode(id proto.NodeID, stated *pb.LevelRange) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stated[id] = proto.LevelRangeOf(stated).Wire()
}

// ofNode returns nil for a chunkserver that has not registered in this term.
func (l *Levels) ofNode(id proto.NodeID) *pb.LevelRange {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.stated[id]
}

// AddStatus completes a status that already lists the chunkservers.
func (l *Levels) AddStatus(status *pb.StatusReply) {
	status.FeatureLevel, status.Levels = uint32(l.store.FeatureLevel()), proto.SupportedLevels().Wire()
	for _, n := range status.Nodes {
		n.Levels = l.ofNode(proto.NodeID(n.Node))
	}
}

// Raise completes an upgrade. Asking for the current level does nothing.
func (l *Levels) Raise(req *pb.OperateRequest) error {
	level, current := proto.FeatureLevel(req.FeatureLevel), l.store.FeatureLevel()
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
	if peers := l.peersLacking(level); len(peers) > 0 {
		return refuse(proto.Busy, "%s", upgradeFirst(peers))
	}
	if _, err := l.store.Propose(&state.RaiseFeatureLevel{Level: level}); err != nil {
		return refuse(proto.KindOf(err), "%v", err)
	}
	event.FeatureLevelRaised(l.log, current, level)
	return nil
}

func upgradeFirst(peers []string) string {
	if more := len(peers) - maxNamedPeers; more > 0 {
		peers = append(peers[:maxNamedPeers], fmt.Sprintf("and %d more", more))
	}
	return "first upgrade, unmount or decommission these: " + strings.Join(peers, "; ")
}

// peersLacking describes the peers that are not known to support a level.
func (l *Levels) peersLacking(level proto.FeatureLevel) (peers []string) {
	check := func(peer string, stated *pb.LevelRange) {
		if stated == nil {
			peers = append(peers, peer+" has not connected since the master started")
		} else if supported := proto.LevelRangeOf(stated); !supported.Contains(level) {
			peers = append(peers, fmt.Sprintf("%s supports %v", peer, supported))
		}
	}
	for _, m := range l.masters.Status() {
		check(fmt.Sprintf("master %q", m.Address), m.Levels)
	}
	for _, n := range l.nodes.Status() {
		if n.Alive || !n.Decommissioned {
			check(fmt.Sprintf("chunkserver %d (%q)", n.Node, n.Address), l.ofNode(proto.NodeID(n.Node)))
		}
	}
	var sessions []*pb.SessionStatus
	l.store.Read(func(st *state.State) { sessions = l.sessions.Status(st) })
	for _, s := range sessions {
		check(fmt.Sprintf("session %d (%q)", s.Session, s.Client), s.Levels)
	}
	return peers
}
