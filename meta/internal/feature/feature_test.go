package feature

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/meta/internal/consensus"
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
	storetest.Apply(t, st, &state.RaiseFeatureLevel{Level: proto.OldestLevel})
	nodes := nodeList{{Node: 1, Address: "old-server"}, {Node: 2, Address: "retired", Decommissioned: true}}
	sessions := sessionList{{Session: 1, Client: "old-mount", Levels: &pb.LevelRange{Min: 1, Max: 16}}}
	masters := masterList{{Address: "old-master", Levels: &pb.LevelRange{Min: 1, Max: 16}}}
	levels, raise := New(st, nodes, sessions, masters, slog.New(slog.DiscardHandler)), &pb.OperateRequest{FeatureLevel: 17}

	err := levels.Raise(raise)
	if text := fmt.Sprint(err); proto.KindOf(err) != proto.Busy || strings.Contains(text, "retired") ||
		!strings.Contains(text, "old-server") || !strings.Contains(text, "old-mount") || !strings.Contains(text, "old-master") {
		t.Errorf("with old peers: %v", err)
	}
	if err := levels.Check("client", &pb.LevelRange{Min: 17, Max: 17}); proto.KindOf(err) != proto.NotSupported {
		t.Errorf("a peer that needs level 17: %v", err)
	}
	levels.SetNode(1, proto.SupportedLevels().Wire())
	sessions[0].Levels, masters[0].Levels = proto.SupportedLevels().Wire(), proto.SupportedLevels().Wire()
	if err := levels.Raise(raise); err != nil || st.FeatureLevel() != 17 {
		t.Errorf("with upgraded peers: level %d, %v", st.FeatureLevel(), err)
	}
}

func TestOnlyARunningOldMasterPreventsTheMigration(t *testing.T) {
	states := func(level uint32) *pb.MemberReport {
		return &pb.MemberReport{Levels: &pb.LevelRange{Min: 1, Max: level}}
	}
	for name, test := range map[string]struct {
		level proto.FeatureLevel
		other consensus.MemberState
		want  string
	}{
		"0.4.0":            {15, consensus.MemberState{Reachable: true, Report: states(15)}, "m2:1 is older than release 0.5.0"},
		"0.4.0, stopped":   {15, consensus.MemberState{Report: states(15)}, ""},
		"0.5.0":            {15, consensus.MemberState{Reachable: true, Report: states(16)}, ""},
		"unknown":          {15, consensus.MemberState{Reachable: true}, "m2:1 has not stated its release"},
		"nothing to raise": {16, consensus.MemberState{Reachable: true}, ""},
	} {
		test.other.Address = "m2:1"
		err := CheckMasters(test.level, consensus.View{Members: []consensus.MemberState{test.other}})
		if (err == nil) != (test.want == "") || !strings.Contains(fmt.Sprint(err), test.want) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
