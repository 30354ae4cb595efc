//go:build machines

package machines

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/test/internal/expect"
)

// testUpgrade follows the procedure of docs/UPGRADING.md under a mount that is being written to.
func testUpgrade(t *testing.T) {
	l := newLab(t, "upgrade")
	l.create(t, *release, filepath.Join(*buildDir, *release, "GETTING-STARTED.md"))
	w := startLoad(t, l.server3)
	l.upgrade(t)
	w.awaitProgress(t)

	advice := regexp.MustCompile(`distrifs feature-level \d+`)
	t.Log(l.server1.run(t, advice.FindString(l.server1.run(t, "distrifs feature-level"))))
	if level := l.server1.run(t, "distrifs feature-level"); advice.MatchString(level) {
		t.Errorf("the upgrade is not complete: %s", level)
	}
	w.stop(t)
	l.check(t, w)
	shutDown(t, l.hosts...)
}

// upgrade installs the current package, and restarts one program at a time.
func (l *lab) upgrade(t *testing.T) {
	const state = "systemctl show -p MainPID distrifs-master distrifs-chunkd; cat /etc/distrifs/*.conf"
	for _, h := range l.hosts {
		before := h.run(t, state)
		h.upload(t, "current/distrifs_*.deb")
		h.run(t, "dpkg -i distrifs_*_amd64.deb")
		h.expect(t, state, before)
	}
	for _, h := range l.leaderLast(t) {
		h.run(t, "systemctl restart distrifs-master")
		l.server2.await(t, "distrifs health")
	}
	for _, h := range l.hosts {
		h.run(t, "systemctl restart distrifs-chunkd")
		l.server2.await(t, "distrifs health")
	}
	for _, h := range []*host{l.server1, l.server3} {
		version := strings.Fields(h.run(t, "distrifs-mount --version"))[1]
		expect.Contains(t, "the restart", h.run(t, "distrifs-mount --restart /mnt/distrifs"), "now runs", version)
	}
}

func (l *lab) leaderLast(t *testing.T) []*host {
	leader := l.server1.run(t, "distrifs masters list | grep -w leader")
	i := slices.IndexFunc(l.hosts, func(h *host) bool { return strings.HasPrefix(leader, h.name) })
	if i < 0 {
		t.Fatalf("no host leads: %s", leader)
	}
	return slices.Concat(l.hosts[i+1:], l.hosts[:i+1])
}
