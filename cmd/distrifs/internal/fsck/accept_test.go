package fsck

import (
	"context"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/proto/pb"
)

// fixedFindings is a master that always finds the same.
type fixedFindings struct {
	master
	list []*pb.FsckFinding
}

func (m fixedFindings) Fsck(_ context.Context, _ bool, found func(*pb.FsckFinding)) (*pb.FsckSummary, error) {
	for _, f := range m.list {
		found(f)
	}
	return &pb.FsckSummary{}, nil
}

func TestAcceptNamesOnlyWhatItChanges(t *testing.T) {
	m := fixedFindings{list: []*pb.FsckFinding{{Kind: pb.FsckKind_FSCK_LOST, Chunk: 99, Path: "/gone", BeyondAccept: true}}}
	if loss, err := acceptedLoss(t.Context(), m); loss != "" || err != nil {
		t.Errorf("with nothing to accept: %q, %v", loss, err)
	}
	for i, path := range strings.Fields("/a /a /b /c /d /e /f /g") {
		m.list = append(m.list, &pb.FsckFinding{Kind: pb.FsckKind_FSCK_LOST, Chunk: uint64(i), Path: path})
	}
	const want = "8 chunks will continue with older data or zeros, in /a, /b, /c, /d, /e, and others"
	if loss, err := acceptedLoss(t.Context(), m); !strings.HasPrefix(loss, want) || err != nil {
		t.Errorf("got %q, %v; want %q", loss, err, want)
	}
}
