package packages

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/test/internal/expect"
)

const (
	undo = "distrifs setup --undo --yes"

	// leftovers prints what an undo must remove.
	leftovers = `find /srv/disk1 /etc/distrifs/credentials /var/lib/distrifs /var/cache/distrifs-chunkd -type f
		grep -hE '^DISTRIFS_(ADVERTISE|JOIN|MASTER|DIR=/srv)' /etc/distrifs/*.conf || true
		find /etc/systemd/system -name 'distrifs*'; pgrep -lu distrifs || true`
)

// checkStartingOver undoes a cluster of one host. It keeps the mount, whose line it disguises.
func checkStartingOver(t *testing.T, h *host) {
	h.run(t, "cp /etc/fstab fstab; sed -i s/dial-timeout=1m/credentials=own/ /etc/fstab; echo mine >/srv/disk1/notes")
	if out := h.changesNothing(t, undo+" --dry-run"); !strings.Contains(out, "/srv/disk1 and this host's credentials, and with them the whole cluster") {
		t.Errorf("the dry run says: %s", out)
	}
	expect.Contains(t, "without an answer", h.changesNothing(t, "! distrifs setup --undo 2>&1"), "pass --yes")
	h.run(t, "systemctl stop distrifs-master")
	h.refuses(t, undo, "does not answer")
	h.run(t, "systemctl start distrifs-master")

	// A step fails after the servers have stopped.
	h.run(t, "chattr +i /srv/disk1/superblock; if "+undo+"; then false; fi; chattr -i /srv/disk1/superblock")
	h.refuses(t, setupFirst, "distrifs setup --undo")
	h.run(t, undo)
	h.changesNothing(t, undo)
	h.expect(t, leftovers+"; stat -c %U /srv/disk1; grep -c credentials=own /etc/fstab", "/srv/disk1/notes\nroot\n1")
	h.run(t, "rm /srv/disk1/notes; cp fstab /etc/fstab")
}

// checkLostHost replaces the first server by an empty one of the same name.
func checkLostHost(t *testing.T, hosts []*host) {
	lost, survivor := hosts[0], hosts[2]
	lost.reinstall(t)
	survivor.await(t, "distrifs masters list | grep 'server1.*UNREACHABLE'")
	lost.run(t, setupLines(survivor.run(t, setupFirst))[0])
	survivor.await(t, "distrifs health")
	survivor.expect(t, "distrifs identities list | grep -vi revoked | grep -o '^[a-z]*-server1[-0-9]*'", "admin-server1-2\nchunkserver-server1-2\nmaster-server1-2")
	lost.expect(t, "distrifs masters list | grep -c alive; distrifs cat :/sample | sha256sum", "3\n"+survivor.run(t, "sha256sum <sample"))
}

// checkSuccessor replaces the second server by a host with another name, which gets its disk.
func checkSuccessor(t *testing.T, hosts []*host, successor *host) {
	admin, lost, client := hosts[0], hosts[1], hosts[2]
	const remount = "umount '/mnt/our files'; mount '/mnt/our files'; cmp sample '/mnt/our files/sample'"
	client.run(t, "sed -i 's/^[^ ]*/server2/' /etc/fstab; systemctl daemon-reload; "+remount) // only the host that will be lost
	lost.refuses(t, undo, "distrifs hosts retire server2")
	lost.run(t, "systemctl disable --now "+services)
	lost.refuses(t, undo, "distrifs hosts retire server2")
	successor.boot(t)
	moveDisk(t, lost, successor)

	admin.await(t, "distrifs masters list | grep 'server2.*UNREACHABLE'")
	if out := successor.run(t, setupLines(admin.run(t, setupFirst))[0]); !strings.Contains(out, "distrifs hosts retire server2") {
		t.Errorf("setup does not say how to go on: %s", out)
	}
	admin.run(t, "distrifs hosts retire server2")
	admin.await(t, "distrifs health")
	admin.run(t, "distrifs status | grep -E '^2 +client:9421 .*alive'")
	client.run(t, remount)
	lost.refuses(t, setupFirst+" --dry-run", "as after its retirement")
	lost.run(t, undo)
	lost.expect(t, leftovers, "")
}

// moveDisk moves the files of a host's data disk to another's.
func moveDisk(t *testing.T, from, to *host) {
	files, err := filepath.Glob(from.dir + "/disk1/*")
	expect.NoError(t, err)
	for _, file := range files {
		expect.NoError(t, os.Rename(file, filepath.Join(to.dir, "disk1", filepath.Base(file))))
	}
}

// checkTeardown undoes a cluster host by host, beginning with the one that has the mount.
func checkTeardown(t *testing.T, first, client, last *host) {
	client.run(t, `cd '/mnt/our files'; if `+undo+` --whole-cluster; then false; fi; systemctl is-active `+services)
	for _, h := range []*host{client, first, last} {
		h.run(t, undo+" --whole-cluster")
		h.expect(t, leftovers, "")
	}
	client.expect(t, "touch '/mnt/our files/ordinary'; cat /etc/fstab /etc/updatedb.conf; ls /var/cache/distrifs-mount", `PRUNEFS="nfs"`)
}
