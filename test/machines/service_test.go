//go:build machines

package machines

import (
	"regexp"
	"testing"
)

func testList(t *testing.T, l *lab, _ *load) {
	l.server1.run(t, "distrifs masters transfer server1")
	l.awaitStates(t, allOK)
	version := regexp.QuoteMeta(l.row(t, l.server1).Versions[0])
	const disk = `1, [\d.]+% of 16 GiB`
	want := regexp.MustCompile(`^host +master +chunkserver +disks +mounts +version +state
client +- +- +- +1 +- +ok
server1 +leader +1 +` + disk + ` +1 +` + version + ` +ok
server2 +follower +2 +` + disk + ` +0 +` + version + ` +ok
server3 +follower +3 +` + disk + ` +1 +` + version + ` +ok$`)
	l.unchanged(t, func() {
		for _, command := range []string{"distrifs hosts", "distrifs hosts list"} {
			if got := l.server2.run(t, command); !want.MatchString(got) {
				t.Errorf("%s prints\n%s\nwant\n%s", command, got, want)
			}
		}
	})
}

// testService reboots the leader's host. No command ends its maintenance.
func testService(t *testing.T, l *lab, w *load) {
	h := l.server2
	l.server1.run(t, "distrifs masters transfer server2")
	l.dryRun(t, h, "distrifs hosts service", "would start the maintenance", "would move the leadership")
	h.do(t, "distrifs hosts service", "safe to reboot server2")
	if r := l.row(t, h); r.State != "maintenance" || r.Masters[0].Role != "follower" {
		t.Fatalf("want a follower in maintenance, got %+v", r)
	}
	l.server1.do(t, "distrifs hosts service server2", "safe to reboot server2")
	l.refuses(t, l.server3, "distrifs hosts service", "server2 is in maintenance")

	shutDown(t, h)
	w.awaitProgress(t)
	l.refuses(t, l.server1, "distrifs hosts service server3", "server2 is in maintenance")
	boot(t, h)
	l.awaitStates(t, allOK)

	// The next host may follow at once, because the command waits until this one has caught up.
	h = l.server3
	h.do(t, "distrifs hosts service", "safe to reboot server3")
	shutDown(t, h)
	w.awaitProgress(t)
	boot(t, h)
	l.awaitStates(t, allOK)
}

// testReinstall removes and installs the package on a server, and on a client, whose services are off.
func testReinstall(t *testing.T, l *lab, w *load) {
	const services = "systemctl show -p Id -p ActiveState -p UnitFileState distrifs-master distrifs-chunkd; cat /etc/distrifs/*.conf"
	l.server2.run(t, "distrifs hosts service")
	for _, h := range []*host{l.server2, l.client} {
		before := h.run(t, services)
		h.run(t, "dpkg --remove distrifs; ! pidof distrifs-master distrifs-chunkd")
		w.awaitProgress(t)
		h.install(t, "current")
		until(t, func() error { return h.compare(services, before) })
	}
	l.awaitStates(t, allOK)
}
