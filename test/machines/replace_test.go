//go:build machines

package machines

import (
	"slices"
	"testing"
)

// testReplaceWithOldDisks loses the system disk of server2. Its chunkserver keeps its number.
func testReplaceWithOldDisks(t *testing.T, l *lab, w *load) {
	before, after := l.replaceServer2(t, w, l.server2.machine.(*container).keepOnlyDataDisk)
	if after != before {
		t.Errorf("the disks of chunkserver %d now belong to chunkserver %d", before, after)
	}
}

func testReplaceUnderOldName(t *testing.T, l *lab, w *load) {
	if before, after := l.replaceServer2(t, w, l.server2.renew); after == before {
		t.Errorf("an empty disk has taken the number of chunkserver %d", before)
	}
}

// replaceServer2 runs nothing but setup, and returns the numbers of the old and the new chunkserver.
func (l *lab) replaceServer2(t *testing.T, w *load, lose func(*testing.T)) (before, after int) {
	h := l.server2
	l.server1.run(t, "distrifs masters transfer server2")
	before = l.row(t, h).Chunkservers[0].Node
	oldIdentities := l.identities(t, h)

	cutPower(t, h)
	lose(t)
	l.awaitStates(t, "client=ok server1=ok server2=down server3=ok")
	w.awaitProgress(t)
	l.refuses(t, l.server3, "distrifs hosts service", "server2 is down")

	h.commission(t, "current")
	join := l.joinCommand(t)
	l.dryRun(t, h, join, "nothing has changed")
	h.interrupt(t, join, "systemctl enable --now distrifs-master")
	h.do(t, join, "This host is ready")
	l.awaitStates(t, allOK)

	identities := l.identities(t, h)
	if len(identities) != 3 || slices.ContainsFunc(identities, func(name string) bool { return slices.Contains(oldIdentities, name) }) {
		t.Errorf("the old host had the identities %q, and now %q are valid", oldIdentities, identities)
	}
	r := l.row(t, h)
	if len(r.Masters) != 1 {
		t.Errorf("want one master, got %+v", r)
	}
	return before, r.Chunkservers[0].Node
}
