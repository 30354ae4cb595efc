package membership

import (
	"net"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/meta/internal/consensus"
	"github.com/distrifs/distrifs/meta/internal/wire"
)

func group(addresses ...string) (m consensus.Membership) {
	for i, address := range addresses {
		m = m.With(consensus.Member{ID: uint64(i + 1), Address: address})
	}
	return m
}

func TestJoinerAddress(t *testing.T) {
	remote, local := wire.Origin{Host: net.ParseIP("10.0.0.2")}, wire.Origin{Host: net.ParseIP("127.0.0.1"), Local: true}
	for _, c := range []struct {
		leader, joiner string
		from           wire.Origin
		want, refusal  string
	}{
		{"10.0.0.1:1", "10.0.0.2:1", remote, "10.0.0.2:1", ""},
		{"10.0.0.1:1", "0.0.0.0:7", remote, "10.0.0.2:7", ""},
		{"one:1", ":7", wire.Origin{Host: net.ParseIP("fd00::2")}, "[fd00::2]:7", ""},
		{"localhost:1", "127.0.0.1:2", local, "127.0.0.1:2", ""},
		{"10.0.0.1:1", "127.0.0.1:2", remote, "", "cannot reach 127.0.0.1:2"},
		{"10.0.0.1:1", "[::]:2", local, "", "cannot reach 127.0.0.1:2"},
		{"127.0.0.1:1", "10.0.0.2:1", local, "", "cannot reach 127.0.0.1:1"},
		{"127.0.0.1:1", "127.0.0.1:2", remote, "", "cannot reach 127.0.0.1:1"},
		{"10.0.0.1:1", ":7", wire.Origin{}, "", "cannot reach :7"},
		{"10.0.0.1:1", "two", remote, "", "HOST:PORT"},
		{"10.0.0.1:1", "a,b:1", remote, "", "HOST:PORT"},
		{"10.0.0.1:1", "a\x1b[2J:1", remote, "", "HOST:PORT"},
	} {
		got, err := joinerAddress(c.joiner, c.from, group(c.leader))
		if got != c.want || c.refusal != "" && (err == nil || !strings.Contains(err.Error(), c.refusal)) {
			t.Errorf("%+v: got %q, %v", c, got, err)
		}
	}
}

func TestContradicts(t *testing.T) {
	for own, want := range map[string]bool{
		"": false, "10.0.0.1:1": false, "0.0.0.0:1": false, ":1": false, "name:1": false,
		"10.0.0.2:1": true, "10.0.0.1:2": true, ":2": true,
	} {
		if got := Contradicts(own, "10.0.0.1:1"); got != want {
			t.Errorf("%q: got %v", own, got)
		}
	}
}

func TestSpansHosts(t *testing.T) {
	withLearner := group("a:1").With(consensus.Member{ID: 9, Address: "b:1", Learner: true})
	if spansHosts(group("127.0.0.1:1", "127.0.0.2:1", "localhost:2")) || spansHosts(group("a:1", "A.:2")) || spansHosts(withLearner) {
		t.Error("one host counts as several")
	}
	if !spansHosts(group("a:1", "a:2", "b:1")) {
		t.Error("several hosts count as one")
	}
}
