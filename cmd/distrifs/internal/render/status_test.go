package render

import (
	"bytes"
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestStatusIsStableJSON(t *testing.T) {
	reply := &pb.StatusReply{
		Cluster: "c", Files: 1 << 40,
		Nodes:  []*pb.NodeStatus{{Node: 1, Address: "a", Alive: true, Disks: []*pb.DiskStatus{{Path: "/d", Fault: "EIO"}}}, {Node: 2}},
		Chunks: &pb.ChunkStatus{Total: 5},
	}
	text, err := json.Marshal(output.Object(reply.ProtoReflect()))
	if err != nil {
		t.Fatal(err)
	}
	var script struct {
		Files  uint64
		Nodes  []struct{ Alive *bool }
		Chunks struct {
			Total           uint64
			UnderReplicated *uint64 `json:"under_replicated"`
		}
		Sessions []any
		SafeMode *bool `json:"safe_mode"`
	}
	if err := json.Unmarshal(text, &script); err != nil {
		t.Fatal(err)
	}
	if script.Files != 1<<40 || len(script.Nodes) != 2 || script.Nodes[1].Alive == nil || script.Chunks.Total != 5 ||
		script.Chunks.UnderReplicated == nil || script.Sessions == nil || script.SafeMode == nil {
		t.Errorf("a script reads %+v from %s", script, text)
	}
	var table bytes.Buffer
	if err := Status(&table, reply); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"1 dead  <---", "DEAD", "0 with too few replicas", "/d OUT OF SERVICE: EIO"} {
		if !strings.Contains(table.String(), want) {
			t.Errorf("the table does not say %q:\n%s", want, table.String())
		}
	}
}

func TestTooFewChunkserversDoNotLookFull(t *testing.T) {
	reply := &pb.StatusReply{MinReplicas: 2, Usable: &pb.UsableSpace{TotalBytes: 1 << 30}}
	for _, want := range []string{"none is usable until more chunkservers", "1.0 GiB used (100%)"} {
		reply.Nodes = append(reply.Nodes, &pb.NodeStatus{Alive: true})
		var out bytes.Buffer
		if err := Status(&out, reply); err != nil || !strings.Contains(out.String(), want) {
			t.Errorf("%d chunkservers: error %v, want %q in:\n%s", len(reply.Nodes), err, want, &out)
		}
	}
}

func TestStatusSaysWhenChunkserversAreTooFew(t *testing.T) {
	for alive := 1; alive <= 3; alive++ {
		reply := &pb.StatusReply{Replicas: 3, MinReplicas: 2, Chunks: &pb.ChunkStatus{UnderReplicated: 1}}
		for i := range 3 {
			reply.Nodes = append(reply.Nodes, &pb.NodeStatus{Alive: i < alive})
		}
		var out bytes.Buffer
		if err := Status(&out, reply); err != nil {
			t.Fatal(err)
		}
		blocked, waiting := strings.Contains(out.String(), "BLOCKED"), strings.Contains(out.String(), "each chunk needs 3")
		if blocked != (alive < 2) || waiting != (alive < 3) {
			t.Errorf("with %d chunkservers alive:\n%s", alive, &out)
		}
	}
}

func TestNodeState(t *testing.T) {
	for want, n := range map[string]*pb.NodeStatus{
		"alive": {Alive: true},
		"DEAD":  {},
		"alive, decommissioning: 1,234 chunks left": {Alive: true, Decommissioned: true, ToMove: 1234},
		"DEAD, decommissioning: 1 chunk left":       {Decommissioned: true, ToMove: 1},
		"offline, decommissioned: safe to remove":   {Decommissioned: true},
		"alive, 1 of 2 disks OUT OF SERVICE":        {Alive: true, Disks: []*pb.DiskStatus{{Path: "/a", Fault: "EIO"}, {Path: "/b"}}},
		"alive, 1 of 2 disks FULL":                  {Alive: true, Disks: []*pb.DiskStatus{{Path: "/a", Fault: "full"}, {Path: "/b"}}},
	} {
		if got := nodeState(n); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
	if got := nodeState(&pb.NodeStatus{Maintenance: 1}); !strings.HasPrefix(got, "offline, in maintenance until ") {
		t.Errorf("%q", got)
	}
}

func TestRepairText(t *testing.T) {
	for want, r := range map[string]*pb.RepairStatus{
		"idle": nil,
		"3 chunks queued (1 only to relocate), 2 being copied, 5.0 MiB left, at 1.0 MiB/s (limit 2.0 MiB/s per chunkserver), about 5s remaining": {
			Waiting: 3, Moving: 1, Active: 2, BytesLeft: 5 << 20, BytesPerSecond: 1 << 20, Limit: 2 << 20, SecondsLeft: 5},
		"0 chunks queued, 1 being copied, 1 B left": {Active: 1, BytesLeft: 1},
	} {
		if got := diagnosis.RepairText(&pb.StatusReply{Repair: r}); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
	for _, s := range []*pb.StatusReply{{Chunks: &pb.ChunkStatus{UnderReplicated: 1}}, {Nodes: []*pb.NodeStatus{{Decommissioned: true, ToMove: 5}}}} {
		if got := diagnosis.RepairText(s); !strings.HasPrefix(got, "waiting: briefly for chunks that are being written") {
			t.Errorf("%v: %q", s, got)
		}
		s.Nodes = append(s.Nodes, &pb.NodeStatus{Maintenance: 1})
		if got := diagnosis.RepairText(s); !strings.HasPrefix(got, "waiting: chunks on chunkservers in maintenance") {
			t.Errorf("%v: %q", s, got)
		}
	}
}

func TestStatusShowsMisplacedChunksAndExhaustedInodes(t *testing.T) {
	var text strings.Builder
	err := Status(&text, &pb.StatusReply{
		Chunks: &pb.ChunkStatus{Misplaced: 7},
		Nodes:  []*pb.NodeStatus{{Alive: true, Disks: []*pb.DiskStatus{{Fault: proto.DiskFull, TotalInodes: 300}}}},
	})
	for _, want := range []string{"7 on too few hosts  <---", "all 300 inodes are in use"} {
		if err != nil || !strings.Contains(text.String(), want) {
			t.Errorf("no %q in\n%s(%v)", want, &text, err)
		}
	}
}

func TestStatusShowsPolicies(t *testing.T) {
	coded := proto.Policy{Data: 4, Parity: 2}.WithDefaults().Wire()
	status := &pb.StatusReply{
		Chunks: &pb.ChunkStatus{Coding: &pb.CodingStatus{Coded: 9, Degraded: 2, Lost: 1}},
		Nodes:  []*pb.NodeStatus{{Host: "h1", Rack: "r1", Labels: []string{"ssd", "new"}}},
		Policies: &pb.PolicyStatus{
			DefaultPolicy: coded, Converting: &pb.PolicyAmount{Chunks: 3, Bytes: 3 << 20},
			Jobs: []*pb.PolicyJob{{Path: []byte("/a\n"), Policy: coded, Changed: 1200}, {}},
		},
	}
	var text strings.Builder
	if err := errors.Join(Status(&text, status), output.WriteJSON(&text, output.Object(status.ProtoReflect()))); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"default policy erasure 4+2", "erasure-coded 9, 2 degraded <---, 1 lost <---", "h1 r1 ssd,new", "on too few hosts or racks",
		`"/a\n" is getting erasure 4+2`, "1,200 files so far", "1 more tree is queued", "3 chunks (3.0 MiB) left",
		`"path": "/a\n"`, `"spread": "auto"`,
	} {
		if !strings.Contains(strings.Join(strings.Fields(text.String()), " "), want) {
			t.Errorf("no %q in\n%s", want, &text)
		}
	}
}

func TestUnreachableLearnerGetsAdvice(t *testing.T) {
	var out strings.Builder
	err := Masters(&out, []*pb.MasterStatus{
		{Address: "a:1", Role: "follower"}, {Address: "b:1", Role: "learner", Reachable: true}, {Address: "c:1", Role: "learner"},
	})
	if text := out.String(); err != nil || strings.Count(text, "--advertise") != 1 || !strings.Contains(text, "master c:1: it cannot catch up") {
		t.Errorf("printed %s (%v)", text, err)
	}
}

func TestFeatureLevelNamesOnlyThePeersThatAreBehind(t *testing.T) {
	old, current := &pb.LevelRange{Min: 1, Max: 16}, &pb.LevelRange{Min: 16, Max: 17}
	for want, peers := range map[string]struct{ node, client *pb.LevelRange }{
		"16; 'distrifs feature-level 17' completes the upgrade":                           {current, current},
		"16; level 17 is not yet supported by 1 of the clients":                           {current, old},
		"16; level 17 is not yet supported by 1 of the chunkservers":                      {old, current},
		"16; level 17 is not yet supported by 1 of the chunkservers and 1 of the clients": {old, old},
	} {
		got := FeatureLevel(&pb.StatusReply{
			FeatureLevel: 16, Levels: current,
			Nodes: []*pb.NodeStatus{{Levels: peers.node}}, Sessions: []*pb.SessionStatus{{Levels: peers.client}},
		})
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
