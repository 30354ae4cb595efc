package feature

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store/storetest"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

type nodeList []*pb.NodeStatus

func (l nodeList) Status() []*pb.NodeStatus { return l }

type sessionList []*pb.SessionStatus

func (l sessionList) Status(*state.State) []*pb.SessionStatus { return l }

type masterList []*pb.MasterStatus

func (l masterList) Status() []*pb.MasterStatus { return l }

func TestRaiseNamesThePeersThatPreventIt(t *testing.T) {
	st := storetest.Open(t, disk.NewMem())
	storetest.Apply(t, st, &state.Init{Cluster: proto.ClusterID{1}, ChunkSize: proto.DefaultChunkSize, Replicas: 1, MinReplicas: 1})
	nodes := nodeList{{Node: 1, Address: "old-server"}, {Node: 2, Address: "retired", Decommissioned: true}}
	sessions := sessionList{{Session: 1, Client: "old-mount", Levels: proto.LevelRangeOf(nil).Wire()}}
	masters := masterList{{Address: "old-master", Levels: proto.LevelRangeOf(nil).Wire()}}
	levels, raise := New(st, nodes, sessions, masters, slog.New(slog.DiscardHandler)), &pb.OperateRequest{FeatureLevel: 2}

	err := levels.Raise(raise)
	if text := fmt.Sprint(err); proto.KindOf(err) != proto.Busy || strings.Contains(text, "retired") ||
		!strings.Contains(text, "old-server") || !strings.Contains(text, "old-mount") || !strings.Contains(text, "old-master") {
		t.Errorf("with old peers: %v", err)
	}
	if err := levels.Check("test", "", &pb.LevelRange{Min: 2, Max: 2}); proto.KindOf(err) != proto.NotSupported {
		t.Errorf("a peer that needs level 2: %v", err)
	}
	levels.SetNode(1, proto.SupportedLevels().Wire())
	sessions[0].Levels, masters[0].Levels = proto.SupportedLevels().Wire(), proto.SupportedLevels().Wire()
	if err := levels.Raise(raise); err != nil || st.FeatureLevel() != 2 {
		t.Errorf("with upgraded peers: level %d, %v", st.FeatureLevel(), err)
	}
}
