package diagnosis

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// laidOut is a secure cluster with a chunkserver for each "host/machine/device", and three masters.
func laidOut(places ...string) *status {
	s := healthy(len(places))
	s.Security = &pb.SecurityStatus{Mode: "secure"}
	for i, place := range places {
		parts := strings.Split(place, "/")
		s.Nodes[i].Host = parts[0]
		s.Nodes[i].Disks[0].Hardware = &pb.Hardware{Machine: parts[1], Devices: parts[2:], Volatile: len(parts) == 2}
	}
	for i := range 3 {
		s.Masters = append(s.Masters, &pb.MasterStatus{
			Address: fmt.Sprintf("m%d:9420", i), Role: "follower", Reachable: true, Hardware: &pb.Hardware{Machine: fmt.Sprint(i)},
		})
	}
	return s
}

func TestSafeIsSaidOnlyIfNoSingleFailureLosesData(t *testing.T) {
	const apart = "a/1/sda b/2/sda c/3/sda"
	masters := func(change func(*pb.MasterStatus)) func(*status) {
		return func(s *status) {
			for _, m := range s.Masters {
				change(m)
			}
		}
	}
	using := func(p proto.Policy) func(*status) {
		return func(s *status) {
			s.Policies = withPolicy(p).Policies
			each(func(n *pb.NodeStatus) { n.Labels = []string{"ssd"} }, 2)(s)
		}
	}
	for name, c := range map[string]struct {
		places      string
		change      func(*status)
		codes, says string
	}{
		"three hosts":        {apart, nil, "", "Your data is safe."},
		"two hosts":          {"a/1/sda a/1/sda b/2/sda", nil, "", "Your data is safe."},
		"one in memory":      {"a/1 b/2/sda c/3/sda", nil, "", "Your data is safe."},
		"one device":         {"a/1/sda a/1/sda a/1/sda", nil, "shared_device", "all replicas are on one device"},
		"containers":         {"a/1/sda b/1/sda c/1/sda", nil, "shared_device", "sda on a"},
		"overlapping":        {"a/1/sda/sdb a/1/sdb a/1/sdb/sdc", nil, "shared_device", "1 device is a single point of failure: sdb on a."},
		"three of four":      {"a/1/sda a/1/sda a/1/sda a/1/sdb", nil, "shared_device", "some data is on one device"},
		"one host":           {"a/1/sda a/1/sdb a/1/sdc", nil, "shared_host", "all replicas are on one machine"},
		"one kernel":         {"a/1/sda b/1/sdb c/1/sdc", nil, "shared_host", "all replicas are on one machine"},
		"guests of one host": {"a/1/sda a/2/sda a/3/sda", nil, "shared_host", "all replicas are on one machine"},
		"older chunkservers": {"a/1/sda a/1/sda a/1/sda", each(func(n *pb.NodeStatus) { n.Disks[0].Hardware = nil }, 3), "shared_host", "one machine"},
		"memory":             {"a/1 b/2 c/3", nil, "volatile_storage", "survives no reboot"},
		"emptied host": {
			"b/2/sda a/1/sda a/1/sdb a/1/sdc", each(func(n *pb.NodeStatus) { n.Alive, n.Decommissioned = false, true }, 1),
			"shared_host", "all replicas are on one machine",
		},
		"two replicas":       {"a/1/sda b/1/sdb c/3/sda", using(proto.Policy{Replicas: 2}), "shared_host", "some data is on one machine"},
		"label on one host":  {"a/1/sda a/1/sdb b/2/sda c/3/sda", using(proto.Policy{Replicas: 2, Label: "ssd"}), "shared_host", "some data is on one machine"},
		"shards":             {"a/1/sda b/1/sda c/3/sda", using(proto.Policy{Data: 2, Parity: 1}), "shared_device", "some data is on one device"},
		"one master":         {apart, func(s *status) { s.Masters = s.Masters[:1] }, "single_master", "only one master has the metadata"},
		"and learners":       {apart, func(s *status) { s.Masters[1].Role, s.Masters[2].Role = "learner", "learner" }, "single_master", "only one master"},
		"masters together":   {apart, masters(func(m *pb.MasterStatus) { m.Hardware.Machine = "1" }), "masters_share_host", "all masters run on one machine"},
		"metadata in memory": {apart, masters(func(m *pb.MasterStatus) { m.Hardware.Volatile = true }), "volatile_storage", "all copies of metadata"},
		"open":               {apart, func(s *status) { s.Security.Mode = "open" }, "open_cluster", "anyone who reaches the cluster"},
	} {
		s := laidOut(strings.Fields(c.places)...)
		if c.change != nil {
			c.change(s)
		}
		v := Of(s, time.Now())
		var codes []string
		for _, p := range v.Problems {
			codes = append(codes, p.Code)
		}
		if v.Severity != OK || strings.Join(codes, " ") != c.codes || !strings.Contains(fmt.Sprint(v), c.says) {
			t.Errorf("%s: got %v; want %q and %q", name, v, c.codes, c.says)
		}
		for _, s.ClockJumpSeconds = range []int64{0, 7200} { // also beside a warning
			if headline := Of(s, time.Now()).Headline; strings.Contains(headline, "safe") != (c.codes == "") {
				t.Errorf("%s: %s", name, headline)
			}
		}
	}
}

func TestRefusalOfAllChunkserversComesFirst(t *testing.T) {
	for _, awaited := range []bool{true, false} {
		s := healthy(3)
		s.SafeMode, s.Chunks.Missing = true, 9
		each(func(n *pb.NodeStatus) {
			n.Alive, n.Awaited = false, awaited
			s.Refused = append(s.Refused, &pb.RefusedNode{Address: n.Address, Reason: "wrong cluster"})
		}, 3)(s)
		v := Of(s, time.Now())
		if v.Severity != Critical || v.Problems[0].Code != "refused_chunkservers" || !strings.Contains(v.Headline, "refuses") ||
			strings.Contains(fmt.Sprint(v), "Check again") {
			t.Errorf("awaited %v: %v", awaited, v)
		}
	}
}
