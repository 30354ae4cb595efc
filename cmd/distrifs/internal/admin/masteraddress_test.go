package admin

import (
	"testing"

	"github.com/distrifs/distrifs/proto/pb"
)

func TestNamesOfMastersResolve(t *testing.T) {
	masters := []*pb.MasterStatus{{Address: "127.0.0.1:1"}, {Address: "127.0.0.1:2"}, {Address: "b:1"}}
	hosts := map[string][]string{
		"localhost": {"::1", "127.0.0.1"}, "127.0.0.1": {"127.0.0.1"},
		"b": {"10.0.0.2"}, "10.0.0.2": {"10.0.0.2"}, "both": {"127.0.0.1", "10.0.0.2"},
	}
	for given, want := range map[string]string{
		"localhost:2": "127.0.0.1:2", "10.0.0.2:1": "b:1", "b:1": "b:1",
		"localhost:3": "localhost:3", "unknown:1": "unknown:1", "both:1": "both:1",
	} {
		if got := matchAddress(masters, given, func(host string) []string { return hosts[host] }); got != want {
			t.Errorf("%s is taken for %s, want %s", given, got, want)
		}
	}
}
