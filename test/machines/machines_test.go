//go:build machines

package machines

import (
	"path/filepath"
	"testing"
)

const currentGuide = "../../docs/GETTING-STARTED.md"

type scenario struct {
	name string
	run  func(*testing.T, *lab)
}

func TestMachines(t *testing.T) {
	l := newLab(t, "current", true)
	t.Run("Guide", func(t *testing.T) { l.create(t, "current", currentGuide) })
	l.runAll(t, l.resume, []scenario{
		{"Reboot", testReboot},
		{"PowerCut", testPowerCut},
		{"LateMasters", testLateMasters},
		{"MissingDisk", testMissingDisk},
	})

	l = newLab(t, "tasks", false)
	l.runAll(t, func(t *testing.T) { l.create(t, "current", currentGuide) }, []scenario{
		{"List", underLoad(testList)},
		{"Service", underLoad(testService)},
		{"Reinstall", underLoad(testReinstall)},
		{"MoveDisk", underLoad(testMoveDisk)},
		{"ReplaceWithOldDisks", underLoad(testReplaceWithOldDisks)},
		{"ReplaceUnderOldName", underLoad(testReplaceUnderOldName)},
		{"StartOver", underLoad(testStartOver)},
		{"Retire", underLoad(testRetire)}, // last, because it leaves other servers in service
	})

	l = newLab(t, "upgrade", false)
	l.runAll(t, func(t *testing.T) { l.create(t, *release, filepath.Join(*buildDir, *release, "GETTING-STARTED.md")) }, []scenario{
		{"Upgrade", underLoad(testUpgrade)},
	})
}

// runAll starts the lab for the first selected scenario, and stops it after the last. A failure ends
// the run, because each scenario continues where the one before has left the lab.
func (l *lab) runAll(t *testing.T, start func(*testing.T), scenarios []scenario) {
	for _, s := range scenarios {
		if t.Failed() {
			t.FailNow()
		}
		t.Run(s.name, func(t *testing.T) {
			if !l.server1.isOn() {
				start(t)
			}
			s.run(t, l)
		})
	}
	if t.Failed() {
		t.FailNow()
	}
	shutDown(t, l.running()...)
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
