//go:build machines

package machines

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

// testUpgrade follows docs/UPGRADING.md. A second load writes to the mount of a server.
func testUpgrade(t *testing.T, l *lab, w *load) {
	const upgrade = "distrifs hosts upgrade"
	onServer := startLoad(t, l.server3)
	l.server1.run(t, "distrifs masters transfer server1:9420")
	l.unchanged(t, func() { l.server1.install(t, "current") })

	l.server2.run(t, "systemctl stop distrifs-master")
	l.awaitStates(t, "client=ok server1=ok server2=degraded server3=ok")
	l.refuses(t, l.server1, upgrade, "server2 is down")
	l.server2.run(t, "systemctl start distrifs-master")
	l.awaitStates(t, allOK)

	l.dryRun(t, l.server1, upgrade, "would run systemctl restart distrifs-master", "would run systemctl restart distrifs-chunkd",
		"would run distrifs-mount --restart /mnt/distrifs")
	l.server1.interrupt(t, upgrade, "systemctl restart distrifs-chunkd")
	l.upgrade(t)
	w.awaitProgress(t)

	advice := regexp.MustCompile(`distrifs feature-level \d+`)
	l.server1.do(t, advice.FindString(l.server1.run(t, "distrifs feature-level")))
	if level := l.server1.run(t, "distrifs feature-level"); advice.MatchString(level) {
		t.Errorf("the upgrade is not complete: %s", level)
	}
	onServer.stop(t)
	l.written = append(l.written, onServer)
}

// upgrade takes the hosts to the current package, with no pause between one and the next.
func (l *lab) upgrade(t *testing.T) {
	const (
		state    = "systemctl show -p MainPID distrifs-master distrifs-chunkd; cat /etc/distrifs/*.conf"
		programs = "for pid in $(systemctl show -P MainPID distrifs-master distrifs-chunkd); do readlink /proc/$pid/exe; done"
	)
	for _, h := range l.running() {
		before := h.run(t, state)
		h.install(t, "current")
		h.expect(t, state, before)
	}
	version := strings.Fields(l.server1.run(t, "distrifs-mount --version"))[1]
	for _, h := range l.running() {
		phrases := []string{"This host is upgraded"}
		if slices.Contains(l.mounts, h) {
			phrases = append(phrases, "/mnt/distrifs now runs", version)
		}
		h.do(t, "distrifs hosts upgrade", phrases...)
	}
	for _, h := range l.hosts { // the link to a program that dpkg has replaced ends in "(deleted)"
		h.expect(t, programs, "/usr/bin/distrifs-master\n/usr/bin/distrifs-chunkd")
	}
}
