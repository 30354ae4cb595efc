package proto

import (
	"strings"
	"testing"

	"github.com/distrifs/distrifs/proto/pb"
)

func TestPolicyDefaultsAndLimits(t *testing.T) {
	for _, test := range []struct {
		wire *pb.Policy
		want string // the policy, or the end of the error
	}{
		{&pb.Policy{}, "replicas 3, min-replicas 2"},
		{&pb.Policy{Replicas: 1, Label: "ssd", Spread: 2}, `replicas 1, min-replicas 1, label "ssd", spread rack`},
		{&pb.Policy{Data: 4, Parity: 2, AfterNs: 7 * 86400e9}, "erasure 4+2 after 7d, replicas 3, min-replicas 2"},
		{&pb.Policy{Data: 16, Parity: 4, AfterNs: 1e9}, "erasure 16+4 after 1s, replicas 5, min-replicas 2"},
		{&pb.Policy{Replicas: 256 + 3}, "replicas must be 1 to 8"},
		{&pb.Policy{Replicas: 2, MinReplicas: 3}, "the number of replicas, which is 2"},
		{&pb.Policy{Data: 1, Parity: 1}, "1 to 4 parity shards"},
		{&pb.Policy{Data: 4, Parity: 1 << 31}, "1 to 4 parity shards"},
		{&pb.Policy{Parity: 2}, "1 to 4 parity shards"},
		{&pb.Policy{Data: 4, Parity: 2, Replicas: 2}, "survives 2 failures too"},
		{&pb.Policy{Data: 4, Parity: 2, AfterNs: -1}, "must not be negative"},
		{&pb.Policy{AfterNs: 1}, "only to erasure coding or a cold label"},
		{&pb.Policy{Label: "a", ColdLabel: "b", AfterNs: 1e9}, `label "a", cold-label "b" after 1s`},
		{&pb.Policy{Label: "a", ColdLabel: "a"}, "a different label for new data"},
		{&pb.Policy{Spread: 256}, "host, rack or auto"},
		{&pb.Policy{Label: "a,b"}, "beginning with a letter or digit"},
	} {
		p := PolicyOf(test.wire).WithDefaults()
		got := p.String()
		if err := p.Validate(); err != nil {
			got = err.Error()
		} else if PolicyOf(p.Wire()) != p {
			t.Errorf("%v does not survive the wire", p)
		}
		if !strings.HasSuffix(got, test.want) {
			t.Errorf("%v: got %q, want %q", test.wire, got, test.want)
		}
	}
}

func TestSiteNamesAreChecked(t *testing.T) {
	if err := (Site{Host: "10.0.0.1", Rack: "dc1/row-2", Labels: []string{"tier=ssd"}}).Validate(); err != nil {
		t.Error(err)
	}
	for _, site := range []Site{
		{Host: "--rack"}, {Rack: "a\x1b[2J"}, {Labels: []string{""}}, {Host: strings.Repeat("a", MaxSiteName+1)},
		{Labels: strings.Split(strings.Repeat("a", MaxLabels+1), "")},
	} {
		if err := site.Validate(); KindOf(err) != Invalid || strings.Contains(err.Error(), "\x1b") {
			t.Errorf("%q: %v", site, err)
		}
	}
}
