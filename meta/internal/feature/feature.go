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

// Init sets the level of a cluster that has never served.
func Init(st *store.Store, level proto.FeatureLevel) error {
	if st.Config().Epoch != 0 || level <= st.FeatureLevel() {
		return nil
	}
	_, err := st.Propose(&state.RaiseFeatureLevel{Level: level})
	return err
}

// New returns Levels that know no chunkserver's range yet.
func New(st *store.Store, nodes Nodes, sessions Sessions, masters Masters, log *slog.Logger) *Levels {
	return &Levels{store: st, nodes: nodes, sessions: sessions, masters: masters, log: log, stated: map[proto.NodeID]*pb.LevelRange{}}
}

// Check refuses a peer that cannot work at the cluster's level. Levels 2 to 5 change only the
// masters' own files, so programs built for level 1 remain welcome. They cannot find a new leader.
func (l *Levels) Check(op, peer string, stated *pb.LevelRange) error {
	level, supported := l.store.FeatureLevel(), proto.LevelRangeOf(stated)
	if supported.Overlaps(proto.LevelRange{Min: proto.FeatureLevel1, Max: level}) {
		return nil
	}
	return proto.E(proto.NotSupported, op, peer, fmt.Sprintf(
		"it supports feature %v and the cluster is at level %d: upgrade the cluster first", supported, level))
}

// SetNode records the range of a chunkserver that has registered.
func (l *Levels) SetNode(id proto.NodeID, stated *pb.LevelRange) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stated[id] = proto.LevelRangeOf(stated).Wire()
}

// OfNode returns nil for a chunkserver that has not registered in this term.
func (l *Levels) OfNode(id proto.NodeID) *pb.LevelRange {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.stated[id]
}

// AddStatus completes a status that already lists the chunkservers.
func (l *Levels) AddStatus(status *pb.StatusReply) {
	status.FeatureLevel, status.Levels = uint32(l.store.FeatureLevel()), proto.SupportedLevels().Wire()
	for _, n := range status.Nodes {
		n.Levels = l.OfNode(proto.NodeID(n.Node))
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

// CheckConnected fails if a client or a live chunkserver is known not to support a level. They may
// join a cluster of a higher level as long as it uses nothing that they would misunderstand.
func (l *Levels) CheckConnected(level proto.FeatureLevel) error {
	var peers []string
	lacks := func(stated *pb.LevelRange) bool { return stated != nil && proto.LevelRangeOf(stated).Max < level }
	for _, n := range l.nodes.Status() {
		if n.Alive && lacks(l.OfNode(proto.NodeID(n.Node))) {
			peers = append(peers, fmt.Sprintf("chunkserver %d (%q)", n.Node, n.Address))
		}
	}
	for _, s := range l.sessionStatus() {
		if lacks(s.Levels) {
			peers = append(peers, fmt.Sprintf("session %d (%q)", s.Session, s.Client))
		}
	}
	if len(peers) == 0 {
		return nil
	}
	return proto.E(proto.NotSupported, "", "", upgradeFirst(peers))
}

func upgradeFirst(peers []string) string {
	if more := len(peers) - maxNamedPeers; more > 0 {
		peers = append(peers[:maxNamedPeers], fmt.Sprintf("and %d more", more))
	}
	return "first upgrade, unmount or decommission these: " + strings.Join(peers, "; ")
}

func (l *Levels) sessionStatus() (sessions []*pb.SessionStatus) {
	l.store.Read(func(st *state.State) { sessions = l.sessions.Status(st) })
	return sessions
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
			check(fmt.Sprintf("chunkserver %d (%q)", n.Node, n.Address), l.OfNode(proto.NodeID(n.Node)))
		}
	}
	for _, s := range l.sessionStatus() {
		check(fmt.Sprintf("session %d (%q)", s.Session, s.Client), s.Levels)
	}
	return peers
}
