package control

import (
	"testing"

	"github.com/distrifs/distrifs/proto/pb"
)

func TestARetiredChunkserverBlocksNoAddress(t *testing.T) {
	nodes := []*pb.NodeStatus{
		{Node: 1, Address: "a:1", Decommissioned: true, ToMove: 5},
		{Node: 2, Address: "a:2", Decommissioned: true, Alive: true},
		{Node: 3, Address: "a:1", Alive: true},
		{Node: 4, Address: "b:1", Decommissioned: true},
		{Node: 5, Address: "c:1", Decommissioned: true},
		{Node: 6, Address: "c:1", Decommissioned: true, Alive: true},
	}
	for name, want := range map[string]uint32{"a": 3, "a:1": 3, "a:2": 2, "1": 1, "b": 4, "c": 6} {
		if got, err := FindNode(nodes, name); got != want || err != nil {
			t.Errorf("%s: %d, %v; want %d", name, got, err, want)
		}
	}
}

func TestFindNode(t *testing.T) {
	nodes := []*pb.NodeStatus{{Node: 1, Address: "a:1"}, {Node: 2, Address: "b:1", Host: "Big"}}
	for _, name := range []string{"2", "#2", "b:1", "b", "big"} {
		if got, err := FindNode(nodes, name); got != 2 || err != nil {
			t.Errorf("%s: %d, %v", name, got, err)
		}
	}
	nodes = append(nodes, &pb.NodeStatus{Node: 3, Address: "a:1"}) // returned with empty data directories
	if got, err := FindNode(nodes, "3"); got != 3 || err != nil {
		t.Errorf("3: %d, %v", got, err)
	}
	nodes = append(nodes, &pb.NodeStatus{Node: 5, Address: "127.0.0.1:5"}, &pb.NodeStatus{Node: 6, Address: "[::1]:6"})
	for name, want := range map[string]uint32{"localhost:5": 5, "LOCALHOST:6": 6, "::1": 6, "[::1]": 6} {
		if got, err := FindNode(nodes, name); got != want || err != nil {
			t.Errorf("%s: %d, %v", name, got, err)
		}
	}
	for _, name := range []string{"localhost", "localhost:1", "4", "a", "b:2", "c", "", "a:1"} {
		if got, err := FindNode(nodes, name); err == nil {
			t.Errorf("%q is %d", name, got)
		}
	}
}
