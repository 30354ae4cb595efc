package diagnosis

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/proto/pb"
)

func TestPausedRepairSaysWhy(t *testing.T) {
	s := healthy(3)
	s.Chunks.UnderReplicated, s.Repair = 2, &pb.RepairStatus{Paused: 2, PauseReason: "the reason"}
	v := Of(s, time.Now())
	if !slices.ContainsFunc(v.Problems, func(p Problem) bool { return p.Code == "repair_paused" && strings.Contains(p.Summary, "the reason") }) ||
		slices.ContainsFunc(v.Problems, func(p Problem) bool { return p.Remedy != (&judge{StatusReply: s}).freeSpace() }) {
		t.Errorf("%+v", v)
	}
	if text := RepairText(s); text != "paused for 2 chunks: the reason" {
		t.Error(text)
	}
}
