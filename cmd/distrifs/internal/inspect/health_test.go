package inspect

import (
	"bytes"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestReportsKeepControlCharactersFromTheTerminal(t *testing.T) {
	const hostile = "x\x1b[2J\ny"
	var out bytes.Buffer
	if err := printVerdict(&out, diagnosis.NoLeader(hostile), false); err != cli.ExitStatus(2) {
		t.Errorf("a critical verdict gave %v", err)
	}
	printLoad(&out, sample{"client", &pb.ActivityReply{Sessions: []*pb.SessionLoad{{Client: hostile}}}, &pb.TopReply{}})
	if text := out.String(); strings.Contains(text, "\x1b") || strings.Count(text, `x\x1b[2J\ny`) != 2 {
		t.Errorf("output %q", text)
	}
}

func TestDoctorFindsSkewVersionsAndClosedPorts(t *testing.T) {
	closed, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	closed.Close()
	s := &pb.StatusReply{
		Version: "1", FeatureLevel: uint32(proto.OldestLevel), Masters: []*pb.MasterStatus{{Address: "m", Reachable: true, ClockAheadMs: -900}},
		Nodes: []*pb.NodeStatus{{Node: 1, Address: closed.Addr().String(), Alive: true, Version: "2"}},
	}
	now := time.Now()
	a := &pb.ActivityReply{UnixMs: now.UnixMilli(), Clocks: []*pb.ClockOffset{{Node: 1}, {Node: 2, AheadMs: 1e6}}}
	var d findings
	d.checkClocks(s, a, now.Add(-time.Minute), now.Add(time.Second)) // a slow answer is not skew
	if v := d.verdict(); v.Severity != diagnosis.OK {
		t.Errorf("without skew: %+v", v)
	}
	a.Clocks[0].AheadMs = -5000
	d.checkClocks(s, a, now.Add(time.Hour), now.Add(time.Hour))
	d.checkVersions(s, "1")
	d.checkReach(t.Context(), "", s)
	for _, want := range []string{"this machine is 1h0m0s ahead", "is 5s behind", "Versions differ", "cannot be reached from here"} {
		if v := d.verdict(); v.Severity != diagnosis.Critical || !strings.Contains(fmt.Sprint(v), want) {
			t.Errorf("no %q in %+v", want, v)
		}
	}
}
