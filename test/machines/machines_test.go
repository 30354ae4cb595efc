//go:build machines

package machines

import (
	"testing"
)

func TestMachines(t *testing.T) {
	l := newLab(t, "current")
	t.Run("Guide", func(t *testing.T) { l.create(t, "current", "../../docs/GETTING-STARTED.md") })
	for _, scenario := range []struct {
		name string
		run  func(*testing.T, *lab)
	}{
		{"Reboot", testReboot},
		{"PowerCut", testPowerCut},
		{"LateMasters", testLateMasters},
		{"MissingDisk", testMissingDisk},
	} {
		if t.Failed() {
			return
		}
		t.Run(scenario.name, func(t *testing.T) {
			if !l.server1.isOn() {
				l.resume(t)
			}
			scenario.run(t, l)
		})
	}
	if t.Failed() {
		return
	}
	if l.server1.isOn() {
		shutDown(t, l.hosts...)
	}
	t.Run("Upgrade", testUpgrade)
}

// testReboot reboots each host under load. The guest goes down while a login keeps its mount busy.
func testReboot(t *testing.T, l *lab) {
	w := startLoad(t, l.server3)
	for _, h := range l.hosts[:2] {
		shutDown(t, h)
		w.awaitProgress(t)
		boot(t, h)
		l.check(t)
	}
	remote := startLoad(t, l.server1)
	w.awaitProgress(t)
	shutDown(t, l.server3)
	remote.awaitProgress(t)
	boot(t, l.server3)
	remote.stop(t)
	l.check(t, w, remote)
}

func testPowerCut(t *testing.T, l *lab) {
	loads := []*load{startLoad(t, l.server1), startLoad(t, l.server3)}
	l.server3.run(t, "head -c 1M /dev/urandom >"+loads[1].dir+"/unsynced")
	cutPower(t, l.hosts...)
	boot(t, l.hosts...)
	l.check(t, loads...)
	// An unsynced file may be absent or short, but never unreadable.
	l.server1.run(t, "cat "+loads[0].dir+"/* "+loads[1].dir+"/* >/dev/null")
}

// testLateMasters keeps the quorum away until server3 has given up waiting and finished its boot.
func testLateMasters(t *testing.T, l *lab) {
	before := startLoad(t, l.server1)
	before.stop(t)
	shutDown(t, l.hosts...)
	boot(t, l.server3)
	l.server3.run(t, "! "+isMounted)
	boot(t, l.server1, l.server2)
	// Only an active target orders the unmount after the services at shutdown.
	l.server3.await(t, isMounted+"; systemctl is-active remote-fs.target")
	after := startLoad(t, l.server3)
	after.stop(t)
	l.check(t, before, after)
}

func testMissingDisk(t *testing.T, l *lab) {
	h, w := l.server3, startLoad(t, l.server1)
	shutDown(t, h)
	l.guest.withoutDisk = true
	boot(t, h)
	h.await(t, "journalctl -b -u distrifs-chunkd | grep 'mount its disk'")
	w.awaitProgress(t)
	l.server2.expect(t, "distrifs health >/dev/null || echo $?", "1")
	h.expect(t, "ls -A /srv/disk1", "")

	l.guest.plugDisk(t)
	h.await(t, "mountpoint /srv/disk1 || mount /srv/disk1")
	h.await(t, "systemctl is-active distrifs-chunkd")
	w.stop(t)
	l.check(t, w)
	h.expect(t, "unshare --mount sh -ec 'umount /srv/disk1; ls -A /srv/disk1'", "")
}
