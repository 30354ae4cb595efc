package packages

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const (
	setupFirst = "distrifs setup --disk /srv/disk1"

	// configuration prints what setup may change. A running server changes none of it, but may store a backup.
	configuration = `cat /etc/fstab /etc/distrifs/*.conf 2>&1 || true
		find /etc/distrifs /var/lib/distrifs /srv/disk1 /etc/systemd/system -name backups -prune -o \
			\( -name '*.pem' -o -name superblock -o -name 'distrifs*' \) -print 2>/dev/null | sort || true
		stat -c %U /srv/disk1; ls /mnt`
)

// setupLines returns the commands that setup has printed for other hosts, with their tokens as input.
func setupLines(out string) (lines []string) {
	for _, match := range regexp.MustCompile(`(distrifs setup --join \S+) (--.*)\n +token: (\S+)`).FindAllStringSubmatch(out, -1) {
		lines = append(lines, match[1]+" <<<"+match[3]+" "+match[2])
	}
	return lines
}

// refuses checks that a command fails with one line that has the cause, and changes nothing.
func (h *host) refuses(t *testing.T, command, cause string) {
	t.Helper()
	before := h.run(t, configuration)
	out, err := h.try(command)
	t.Logf("%s: %s", h.Name, out)
	if err == nil || strings.Contains(out, "\n") || !strings.Contains(out, cause) {
		t.Errorf("%s: %s: want one line with %q, got %q", h.Name, command, cause, out)
	}
	h.expect(t, configuration, before)
}

// changesNothing checks a command that must succeed.
func (h *host) changesNothing(t *testing.T, command string) (out string) {
	t.Helper()
	const state = configuration + "; pgrep -x 'distrifs-(master|chunkd)' 2>/dev/null || true"
	before := h.run(t, state)
	out = h.run(t, command)
	h.expect(t, state, before)
	return out
}

// reinstall leaves a host with the package and nothing else.
func (h *host) reinstall(t *testing.T) {
	h.run(t, `systemctl disable --now app 2>/dev/null || true
		umount /mnt/distrifs || true
		systemctl disable --now `+services+`
		dpkg --purge distrifs
		rm -rf /etc/distrifs /var/lib/distrifs /var/cache/distrifs-* .cache /srv/disk1/* /usr/local/{bin,lib/systemd/*}/distrifs*
		: >/etc/fstab
		chown root: /srv/disk1
		dpkg -i distrifs_*_amd64.deb`)
}

func reinstallAll(t *testing.T, hosts []*host) {
	for _, h := range slices.Backward(hosts) { // the last one has the mount
		h.reinstall(t)
	}
}

func checkSetupAgain(t *testing.T, hosts []*host) {
	hosts[2].expect(t, "cat /etc/fstab", strings.TrimSpace(codeBlocks(t, "GETTING-STARTED.md", "fstab")[0]))
	hosts[2].changesNothing(t, "distrifs setup --mount /mnt/distrifs/")

	// The bare mount point refuses root, also if setup has found it covered by its mount.
	hosts[2].run(t, `mkdir /run/bare; mount --bind /mnt /run/bare; mount --make-private /run/bare
		refused() { ! mkdir /run/bare/distrifs/hidden; }
		refused; chattr -i /run/bare/distrifs
		distrifs setup --mount /mnt/distrifs
		refused; umount /run/bare; touch /mnt/distrifs/sample`)
	for _, h := range hosts {
		if lines := setupLines(h.changesNothing(t, setupFirst+"/")); len(lines) != 2 || !strings.Contains(lines[0], h.Name+" <<<dfs1-chunkserver-") {
			t.Errorf("%s invites others with %q", h.Name, lines)
		}
	}

	// The first chunkserver's settings name only its own host's master.
	hosts[0].run(t, "systemctl stop "+services+"; systemctl start distrifs-chunkd")
	hosts[0].await(t, "curl -sf http://localhost:9431/readyz")
	hosts[0].run(t, setupFirst+"; systemctl is-active distrifs-master")
	hosts[0].await(t, "distrifs health")

	// After an interrupted run, a service may hold its port before it is active.
	hosts[0].run(t, `slow=/run/systemd/system/distrifs-master.service.d; mkdir $slow
		printf '%s\n' [Service] 'ExecStartPost=sleep 3' >$slow/slow.conf
		systemctl daemon-reload; systemctl stop distrifs-master; systemctl start --no-block distrifs-master
		until curl -s -o /dev/null http://localhost:9430/readyz; do sleep .1; done
		`+setupFirst+`
		rm -r $slow; systemctl daemon-reload`)
	hosts[0].await(t, "distrifs health")

	// A stopped master excuses no failed check while the others answer.
	hosts[1].run(t, "systemctl stop distrifs-master")
	hosts[0].await(t, "distrifs status | grep 'server1:9421 .*alive'")
	hosts[1].run(t, "nft 'add table inet closed; add chain inet closed out { type filter hook output priority 0; }; add rule inet closed out skuid 0 tcp dport 9421 drop'")
	hosts[1].refuses(t, setupFirst, ":9421")
	hosts[1].run(t, "nft delete table inet closed; "+setupFirst)
	hosts[0].await(t, "distrifs health")
}

// checkFourthServer leaves the new server decommissioned and undone.
func checkFourthServer(t *testing.T, admin, h *host, line string) {
	h.run(t, line)
	h.expect(t, "ps -o comm= -u distrifs; ls /etc/distrifs/credentials", "distrifs-chunkd\nclient.pem")
	h.refuses(t, undo, "counts on this one's chunkserver")
	admin.run(t, "distrifs decommission "+h.Name+":9421")
	admin.await(t, "distrifs status | grep 'safe to remove'")
	admin.run(t, "distrifs identities revoke chunkserver-"+h.Name)
	h.run(t, undo)
	h.expect(t, leftovers+"; cat /etc/fstab", "")
}

func checkByHand(t *testing.T, hosts []*host) {
	reinstallAll(t, hosts)
	typeBlocks(t, hosts, slices.DeleteFunc(codeBlocks(t, "PACKAGES.md", "sh"), func(b string) bool { return !strings.HasPrefix(b, "# On ") }))
	hosts[2].run(t, "echo text >/mnt/distrifs/file; sync /mnt/distrifs/file")
	hosts[0].await(t, "distrifs health")
	hosts[2].changesNothing(t, setupFirst+" --mount /mnt/distrifs")
}

func checkSetupMistakes(t *testing.T, hosts []*host) {
	first, second, third := hosts[0], hosts[1], hosts[2]
	foreign := setupLines(first.run(t, setupFirst))[0]
	first.run(t, "mkdir /srv/old; cp /srv/disk1/superblock /srv/old; echo 127.0.1.1 twin >>/etc/hosts")
	reinstallAll(t, hosts)

	first.run(t, "mkdir /srv/{bare,files,ro}; mount -t tmpfs tmpfs /srv/files; touch /srv/files/photo; mount -t tmpfs -o ro tmpfs /srv/ro")
	for flags, cause := range map[string]string{
		"--disk /srv/bare":              "no disk is mounted at /srv/bare",
		"/srv/a /srv/b":                 "each disk its own --disk",
		"--disk /srv/absent":            "no such file",
		"--disk /dev/null":              "is not a directory",
		"--disk /srv/files":             `contains "photo"`,
		"--disk /srv/old":               "holds data of the cluster",
		"--disk /srv/ro":                "read-only",
		"--disk /media/disk1":           "overlaps",
		"--disk /tmp":                   "cannot write below /tmp",
		"--mount /root":                 "is not empty",
		"--mount /srv/files":            "is mounted at",
		"--advertise localhost":         "for itself",
		"--advertise nowhere":           "does not resolve",
		"--advertise " + second.Address: "is not an address of this host",
	} {
		first.refuses(t, setupFirst+" "+flags, cause)
	}
	first.refuses(t, `python3 -c 'import os, socket; s = socket.create_server(("", 9431)); exit(os.system("`+setupFirst+`") > 0)'`, "9431: bind: address already in use")
	first.changesNothing(t, setupFirst+" --dry-run")
	lines := setupLines(first.run(t, setupFirst))

	// Only the chunkserver sees that this is a copy of another of its disks.
	first.run(t, "mkdir /srv/copy; cp /srv/disk1/superblock /srv/copy")
	if out, err := first.try("distrifs setup --disk /srv/copy"); err == nil || !strings.Contains(out, "does not use /srv/copy, and its last error is: time=") {
		t.Errorf("with a disk that the chunkserver refuses: %s", out)
	}
	first.run(t, "sed -i /copy$/d /etc/distrifs/chunkd.conf; systemctl reload distrifs-chunkd")

	second.refuses(t, foreign, "not made by this cluster")
	second.refuses(t, strings.Replace(lines[0], "admin-", "admin-a", 1), "mistyped")
	second.refuses(t, strings.Replace(lines[0], "server1", "server3", 1), "connection refused")
	second.refuses(t, lines[2]+" --disk /srv/disk1", "makes no server")
	for _, h := range []*host{first, second} {
		for _, port := range []int{9420, 9421} {
			h.run(t, fmt.Sprintf("nft 'add table inet closed; add chain inet closed in { type filter hook input priority 0; }; add rule inet closed in iifname != lo tcp dport %d drop'", port))
			second.refuses(t, lines[0], fmt.Sprintf(":%d", port))
			h.run(t, "nft delete table inet closed")
		}
	}
	second.run(t, "echo 127.0.1.1 twin private >>/etc/hosts")
	second.refuses(t, lines[0]+" --advertise private", "the leader cannot connect")
	second.refuses(t, lines[0]+" --advertise twin", "another machine")
	second.run(t, "echo DISTRIFS_ADVERTISE=edited >>/etc/distrifs/master.conf")
	second.refuses(t, lines[0]+" --advertise server2", "does not override")
	second.run(t, "sed -i '$d' /etc/distrifs/master.conf")
	second.changesNothing(t, lines[0]+" --dry-run")

	// The line still works after a late failure, and edited settings hold.
	second.run(t, `printf 'DISTRIFS_OPEN_CHUNKS=many\nlisten = 0.0.0.0:9521' >>/etc/distrifs/chunkd.conf`)
	if out, err := second.try(lines[0]); err == nil || !strings.Contains(out, "expected a whole number") {
		t.Errorf("with an invalid setting: %s", out)
	}
	second.run(t, "sed -i /many/d /etc/distrifs/chunkd.conf; "+lines[0]+"; distrifs status | grep server2:9521")
	third.refuses(t, lines[0], "already used")
	third.run(t, setupFirst+" --mount /mnt/distrifs") // without --join
	third.refuses(t, lines[1], "distrifs setup --undo")
	third.refuses(t, lines[2], "distrifs setup --undo")
	checkStartingOver(t, third)
	third.run(t, "umount /srv/disk1 || { ps axf; find /proc/[0-9]*/{cwd,fd} -lname '/srv/disk1*' -ls; false; }")
	third.refuses(t, lines[2], "server3 does not answer for this cluster")
	third.run(t, "sed -i s/^server3/server1/ /etc/fstab")
	third.refuses(t, lines[2], "not as a client of this cluster")
	third.run(t, "umount -i -c -l /mnt/distrifs; sed -i s/^server1/"+first.Address+"/ /etc/fstab")
	third.changesNothing(t, lines[2]+" --dry-run") // another name of a master
	third.run(t, ": >/etc/fstab; rm /var/cache/distrifs-mount/*; echo DISTRIFS_DIR=/srv/disk1 >>/etc/distrifs/chunkd.conf")
	third.refuses(t, lines[1], "mount it first")
	third.run(t, "mount --bind /media/disk1 /srv/disk1")
	third.run(t, `echo 'PRUNEFS="nfs"' >/etc/updatedb.conf`)
	third.run(t, lines[1]+" --advertise "+third.Address+" --mount '/mnt/our files'")
	third.expect(t, "cat /etc/updatedb.conf", `PRUNEFS="nfs fuse.distrifs"`)
	third.run(t, "head -c 1M /dev/urandom >sample; cp sample '/mnt/our files'; sync '/mnt/our files/sample'")

	const addDisk = "distrifs setup --disk '/srv/disk $two'"
	first.run(t, "mkdir '/srv/disk $two'; distrifs-chunkd --format --dir '/srv/disk $two'; echo DISTRIFS_OPEN_CHUNKS=many >>/etc/distrifs/chunkd.conf")
	if out, err := first.try(addDisk); err == nil || !strings.Contains(out, "expected a whole number") {
		t.Errorf("with a refused reload: %s", out)
	}
	first.run(t, "sed -i /many/d /etc/distrifs/chunkd.conf; "+addDisk)
	first.await(t, "distrifs status --json | grep -F '/srv/disk $two' && distrifs health")

	// The running service has a mount namespace of its own, which a new disk must reach.
	first.run(t, "mkdir /media/disk3 /srv/disk3; mount --bind /media/disk3 /srv/disk3; distrifs setup --disk /srv/disk3")
	first.await(t, "distrifs status --json | grep -F /srv/disk3 && distrifs health")
}
