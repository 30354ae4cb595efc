package durability

import (
	"testing"

	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestMissingDiskIsNoPowerCut(t *testing.T) {
	restarted := registry.Member{LostPower: true, Connected: true}
	if !cutExplains(restarted, []*pb.DiskStatus{{}, {}}) {
		t.Error("a cut does not explain a replica that is on none of the disks")
	}
	if cutExplains(restarted, []*pb.DiskStatus{{}, {Failed: true}}) {
		t.Error("data would be discarded that the missing disk may have")
	}
}
