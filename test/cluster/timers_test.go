package cluster

import "testing"

func TestLongTimersAreTheDefault(t *testing.T) {
	for _, c := range []struct {
		o    Options
		long bool
	}{
		{Options{}, true},
		{Options{MasterArgs: []string{"--repair-delay", "2m"}}, true},
		{Options{MasterArgs: []string{"--lease-time", "1s"}}, false},
		{Options{MasterArgs: []string{"--session-timeout=3s"}}, false},
		{Options{Masters: 3}, false},
	} {
		if got := (&Cluster{o: c.o}).wantsLongTimers(); got != c.long {
			t.Errorf("%d masters with %q: long timers is %v", c.o.Masters, c.o.MasterArgs, got)
		}
	}
}
