//go:build machines

package machines

import (
	"slices"
	"strings"
	"testing"
)

// testRetire replaces servers by hosts with other names.
func testRetire(t *testing.T, l *lab, w *load) {
	part(t, "Alive", func(t *testing.T) { retireAlive(t, l, w) })
	part(t, "Dead", func(t *testing.T) { retireDead(t, l, w) })
	part(t, "NewMasters", func(t *testing.T) { findNewMasters(t, l, w) })
	part(t, "DeadAndReplaced", func(t *testing.T) { retireReplaced(t, l, w) })
}

// retireAlive takes out the leader's host, which also has a mount.
func retireAlive(t *testing.T, l *lab, w *load) {
	old, fresh := l.server3, l.server4
	const retire = "distrifs hosts retire server3"
	l.refuses(t, l.server1, retire, "first add one")

	l.addServer(t, fresh)
	l.awaitStates(t, allOK+" server4=ok")
	l.refuses(t, l.server1, retire, "umount /mnt/distrifs")
	old.run(t, "umount /mnt/distrifs")

	l.server2.run(t, "systemctl stop distrifs-master")
	l.awaitStates(t, "client=ok server1=ok server2=degraded server3=ok server4=ok")
	l.refuses(t, l.server1, retire, "no quorum")
	l.server2.run(t, "systemctl start distrifs-master")
	l.awaitStates(t, allOK+" server4=ok")

	l.server1.run(t, "distrifs masters transfer server3")
	l.dryRun(t, l.server1, retire, "would decommission", "would remove the master", "would revoke")
	l.server1.interrupt(t, retire, "wait until its chunks are on other hosts")
	l.server1.do(t, retire, "may be switched off")
	l.expectRetired(t, old, fresh)

	old.do(t, "distrifs setup --undo --yes", "not set up any more")
	old.expect(t, "ls -A /srv/disk1; grep distrifs /etc/fstab || true", "")
	shutDown(t, old)
	w.awaitProgress(t)

	l.awaitStates(t, "client=ok server1=ok server2=ok server4=ok")
	l.server1.await(t, "distrifs fsck")
	l.refuses(t, l.server2, "distrifs hosts service", "1 of 2 masters")
	fresh.do(t, l.joinCommand(t), "This host is ready")
	l.check(t)
}

// retireDead gives a host up before its replacement exists.
func retireDead(t *testing.T, l *lab, w *load) {
	old, fresh := l.server2, l.server5
	const retire = "distrifs hosts retire server2"

	// A file whose only replica is on the host protects it, alive or dead.
	l.server1.run(t, `mkdir /mnt/distrifs/single; cd /mnt/distrifs/single
		distrifs policy set . --replicas 1
		for n in {1..100}; do
			echo precious | dd of=$n conv=fsync status=none
			[[ $(distrifs files $n) != *server2* ]] || exit 0
		done
		exit 1`)
	l.server1.fails(t, "distrifs hosts service server2", "only replica")
	l.awaitStates(t, "client=ok server1=ok server2=ok server4=ok")
	cutPower(t, old)
	l.awaitStates(t, "client=ok server1=ok server2=down server4=ok")
	w.awaitProgress(t)
	l.refuses(t, l.server1, retire, "only replicas")
	l.server1.run(t, "rm -r /mnt/distrifs/single; sync /mnt/distrifs; distrifs trash purge :/")
	l.server1.await(t, retire+" --dry-run")

	l.dryRun(t, l.server1, retire, "would decommission", "would remove the master", "would revoke")
	l.server1.do(t, retire, "until you add a host")
	l.server1.do(t, retire, "has retired server2")
	l.expectRetired(t, old, fresh)
	w.awaitProgress(t)

	l.addServer(t, fresh)
	l.awaitStates(t, "client=ok server1=ok server4=ok server5=ok")
	l.check(t)
}

// retireReplaced adds the replacement first. That has the name of a host that was retired earlier.
func retireReplaced(t *testing.T, l *lab, w *load) {
	old, fresh := l.server4, l.server3
	const retire = "distrifs hosts retire server4"
	cutPower(t, old)
	l.awaitStates(t, "client=ok server1=ok server4=down server5=ok")
	w.awaitProgress(t)
	l.addServer(t, fresh)
	l.dryRun(t, l.server1, retire, "would decommission", "would revoke")
	l.server1.do(t, retire, "has retired server4")
	l.expectRetired(t, old, fresh)
	l.awaitStates(t, "client=ok server1=ok server3=ok server5=ok")
}

func (l *lab) addServer(t *testing.T, h *host) {
	h.renew(t)
	h.commission(t, "current")
	h.do(t, l.joinCommand(t), "This host is ready")
}

func (l *lab) expectRetired(t *testing.T, old, successor *host) {
	t.Helper()
	if names := l.identities(t, old); len(names) > 0 {
		t.Errorf("these identities are still valid: %q", names)
	}
	if masters := l.server1.run(t, "distrifs masters list"); strings.Contains(masters, old.name) {
		t.Errorf("its master is still in the group:\n%s", masters)
	}
	l.hosts[slices.Index(l.hosts, old)] = successor
	l.mounts = slices.DeleteFunc(l.mounts, func(h *host) bool { return h == old })
}

// findNewMasters starts a chunkserver and a mount while no master runs that their settings name.
func findNewMasters(t *testing.T, l *lab, w *load) {
	h := l.server1
	h.run(t, "! grep 'server[45]' /etc/fstab /etc/distrifs/chunkd.conf")
	h.run(t, `distrifs hosts service
		umount /mnt/distrifs
		systemctl stop distrifs-master
		systemctl restart distrifs-chunkd
		mount /mnt/distrifs`)
	l.server4.await(t, `distrifs hosts | grep -E '^server1 +follower \(down\) +1 .* DEGRADED$'`)
	w.awaitProgress(t)
	h.run(t, "cat /mnt/distrifs/sample >/dev/null; systemctl start distrifs-master")
	l.check(t)
}
