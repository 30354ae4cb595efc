package proto

import (
	"testing"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/proto/pb"
)

func TestStringsCarryAnyBytes(t *testing.T) {
	build := func() *pb.StatusReply {
		return &pb.StatusReply{LogFault: "caf\xe9", Nodes: []*pb.NodeStatus{
			{Labels: []string{"\uFFFD", "\xff"}, Disks: []*pb.DiskStatus{{Path: "/caf\xe8"}}},
		}}
	}
	sent, received := build(), &pb.StatusReply{}
	data, err := Marshal(sent)
	if err != nil || !protobuf.Equal(sent, build()) {
		t.Fatalf("the message is now %v: %v", sent, err)
	}
	// A master, like release 0.5.0, decodes the message plainly and may pass its strings on.
	if err := protobuf.Unmarshal(data, received); err != nil {
		t.Fatal(err)
	}
	if data, err = protobuf.Marshal(received); err != nil {
		t.Fatal(err)
	}
	if err := UnmarshalReply(data, received); err != nil || !protobuf.Equal(received, sent) {
		t.Errorf("received %v, %v", received, err)
	}
}

func TestAnErrorKeepsItsKindAndItsBytes(t *testing.T) {
	sent := E(NotEmpty, "remove", "/caf\xe9", "see \xff")
	if got := FromStatus(ToStatus(sent)); KindOf(got) != NotEmpty || got.Error() != sent.Error() {
		t.Errorf("got %q", got)
	}
}
