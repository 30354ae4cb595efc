package packages

import (
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/testsize"
)

const (
	version  = "7.8.9-rc1"
	programs = "distrifs distrifs-master distrifs-chunkd distrifs-mount"
	services = "distrifs-master distrifs-chunkd"
)

func makeDist(variables ...string) (string, error) {
	cmd := exec.Command("make", append([]string{"-s", "-C", "../..", "dist"}, variables...)...)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func TestMakeDistRefusesBadInput(t *testing.T) {
	for _, variable := range []string{"ARCHS=x86", "FORMATS=zip", "VERSION=one", "GZIP_LEVEL=0"} {
		dist := t.TempDir()
		name, value, _ := strings.Cut(variable, "=")
		out, err := makeDist("DIST="+dist, variable)
		if left, _ := os.ReadDir(dist); err == nil || len(left) > 0 || !strings.Contains(out, name) || !strings.Contains(out, "'"+value+"'") {
			t.Errorf("%s: %v, %d files: %s", variable, err, len(left), out)
		}
	}
}

// The steps build on each other, as the life of a cluster does.
func TestPackagedCluster(t *testing.T) {
	t.Parallel()
	if runtime.GOARCH != "amd64" {
		t.Skip("installs the packages for amd64")
	}
	testsize.Long(t)
	if os.Geteuid() != 0 {
		t.Skip("needs root, to boot containers")
	}
	dist := t.TempDir()
	start := time.Now()
	if out, err := makeDist("DIST="+dist, "ARCHS=amd64", "BUILDFLAGS=", "GZIP_LEVEL=1", "VERSION="+version); err != nil {
		t.Fatalf("make dist: %v\n%s", err, out)
	}
	hosts := newHosts(t, dist, "server1", "server2", "server3", "client")
	hosts, client := hosts[:3], hosts[3]
	t.Logf("built and booted in %v", time.Since(start))
	for _, step := range []struct {
		name string
		run  func(*testing.T, []*host)
	}{
		{"getting started", followGuide},
		{"setup again", checkSetupAgain},
		{"contents", checkContents},
		{"secure and monitored", checkCluster},
		{"upgrade restarts nothing", checkUpgrade},
		{"client package", func(t *testing.T, hosts []*host) { checkClientPackage(t, hosts[0], client) }},
		{"mirror service", checkMirrorService},
		{"leftover programs", checkLeftovers},
		{"format", checkFormat},
		{"unmounted disk", checkUnmountedDisk},
		{"reboot", checkReboot},
		{"boot and shutdown order", checkOrder},
		{"removal keeps data", checkRemoval},
		{"tarball", checkTarball},
		{"by hand", checkByHand},
		{"mistakes in setup", checkSetupMistakes},
		{"lost host", checkLostHost},
		{"new name and old disk", func(t *testing.T, hosts []*host) { checkSuccessor(t, hosts, client) }},
		{"tearing down", func(t *testing.T, hosts []*host) { checkTeardown(t, hosts[0], hosts[2], client) }},
	} {
		if !t.Run(step.name, func(t *testing.T) { step.run(t, hosts) }) {
			return
		}
	}
}

func checkContents(t *testing.T, hosts []*host) {
	h := hosts[0]
	h.run(t, "sha256sum --check SHA256SUMS")
	h.expect(t, "mkdir image; tar -xOf distrifs-csi-*-amd64.tar layer.tar.gz | tar -xzC image; chroot image distrifs-csi --version", "distrifs-csi "+version)
	h.expect(t, "chroot image distrifs-mount --version", "distrifs-mount "+version)
	h.expect(t, "tar -xzOf distrifs-csi-*.tgz distrifs-csi/Chart.yaml | grep ^appVersion", "appVersion: "+version)
	h.expect(t, "dpkg-query -W -f '${Version}' distrifs", "7.8.9~rc1")
	h.expect(t, "systemd-analyze verify /usr/lib/systemd/system/distrifs-*.service", "")
	for _, unit := range strings.Fields(services) {
		h.run(t, "systemd-analyze security --threshold=25 "+unit) // exposure of at most 2.5 out of 10
	}
	for _, program := range strings.Fields(programs) {
		h.expect(t, program+" --version", program+" "+version)
		h.expect(t, "zcat $(man -w "+program+") | groff -man -ww -z", "")
		h.run(t, "bash -n /usr/share/bash-completion/completions/"+program+
			"; test -s /usr/share/zsh/vendor-completions/_"+program+" -a -s /usr/share/fish/vendor_completions.d/"+program+".fish")
	}
	h.run(t, "man distrifs >page; grep -F 'distrifs token create' page; man mount.distrifs >page; grep -F io-timeout page")
	h.run(t, "grep -F google.golang.org/grpc/LICENSE /usr/share/doc/distrifs/THIRD-PARTY-LICENSES; test -s /usr/share/distrifs/monitoring/dashboard.json")
	h.expect(t, "distrifs __completeNoDesc decomm 2>/dev/null | sed -n 1p", "decommission")

	// Every setting that the files mention exists, with a valid value.
	for _, name := range []string{"master", "chunkd"} {
		h.run(t, `sed 's/^#DISTRIFS_/DISTRIFS_/' /etc/distrifs/`+name+`.conf >all.conf
			out=$(distrifs-`+name+` --config all.conf --dir /absent --require-formatted 2>&1) || grep -F 'is not formatted' <<<"$out"`)
	}

	// The two formats hold the same files, apart from each distribution's place for zsh, and from
	// the settings files, which a script of the .deb creates.
	h.expect(t, `diff <(dpkg-deb -c distrifs_*.deb | awk '!/^d/ { print substr($6, 2) }' | sed s/vendor-completions/site-functions/ | sort - <(ls /etc/distrifs/*.conf)) \
		<(rpm -qp --qf '[%{FILEMODES:perms} %{FILENAMES}\n]' distrifs-[0-9]*.rpm | awk '!/^d/ { print $2 }' | sort)`, "")
	h.expect(t, "rpm -qp --qf '%{VERSION} %{ARCH}' distrifs-[0-9]*.rpm", "7.8.9~rc1 x86_64")
	h.expect(t, "rpm -qpc distrifs-[0-9]*.rpm", "/etc/distrifs/chunkd.conf\n/etc/distrifs/master.conf")
}

func checkCluster(t *testing.T, hosts []*host) {
	admin, stranger, client := hosts[0], hosts[1], hosts[2]
	client.expect(t, "stat -c '%u:%g %a' /mnt/distrifs", "0:0 755")
	admin.expect(t, "distrifs cat :/sample | sha256sum", client.run(t, "sha256sum </mnt/distrifs/sample"))
	if out, err := stranger.try("setpriv --reuid nobody --clear-groups distrifs ls :/"); err == nil || !strings.Contains(out, "credentials") {
		t.Errorf("a user without credentials: %v: %s", err, out)
	}
	for _, h := range hosts {
		h.run(t, "distrifs identities") // an administrator can work from any host
		h.expect(t, "ps -o user= -C distrifs-master,distrifs-chunkd", "distrifs\ndistrifs")
		h.expect(t, "stat -c '%U %a' /var/lib/distrifs/{master/credentials/master,credentials/chunkserver}.pem", "distrifs 600\ndistrifs 600")
		for _, port := range []string{":9430", ":9431"} {
			admin.await(t, "curl -sf http://"+h.Name+port+"/readyz")
			admin.run(t, "curl -sf http://"+h.Name+port+"/metrics | grep -c ^distrifs_")
		}
	}
	admin.run(t, "curl -sf http://"+client.Name+":9432/metrics | grep -c ^distrifs_mount_")
	link, _, _ := strings.Cut(admin.run(t, "distrifs web login"), "#")
	if !strings.HasPrefix(link, "https://") {
		t.Errorf("the link %q is not for a browser on another host", link)
	}
	client.run(t, "curl -sfk "+link+" | grep -ci '<html'")
	admin.run(t, "cat >prometheus.yml <<END\n"+codeBlocks(t, "GETTING-STARTED.md", "yaml")[0]+"END\npromtool check config prometheus.yml")
	client.await(t, "journalctl -t distrifs-mount -p info..info | grep 'msg=mounted.*/mnt/distrifs'")
}

func checkUpgrade(t *testing.T, hosts []*host) {
	const state = "ps -o pid=,comm= -C distrifs-master,distrifs-chunkd,distrifs-mount; cat /etc/distrifs/*.conf; systemctl is-enabled " + services
	h := hosts[2]
	before := h.run(t, state)
	h.run(t, `dpkg-deb -R distrifs_*.deb next
		sed -i 's/^Version:.*/Version: 7.8.9/' next/DEBIAN/control
		find next -name '*.conf' -exec sed -i '1i # A new comment must not make dpkg ask.' {} +
		dpkg-deb -Znone -b next next.deb
		dpkg -i next.deb >said
		grep -A1 -e --restart said | grep -x '  /mnt/distrifs'
		rm -r next next.deb
		echo upgraded >/mnt/distrifs/note`)
	h.expect(t, "dpkg-query -W -f '${Version}' distrifs", "7.8.9")
	h.expect(t, state, before)

	h.expect(t, `exec 3</mnt/distrifs/note; distrifs-mount --restart /mnt/distrifs >/dev/null
		process=$(getfattr --absolute-names --only-values -n system.distrifs.process /mnt/distrifs)
		readlink /proc/${process%% *}/exe; cat <&3`, "/usr/bin/distrifs-mount\nupgraded")
}

func checkUnmountedDisk(t *testing.T, hosts []*host) {
	h := hosts[1]
	// Both mount points are writable, so only the check keeps the servers from using them.
	h.run(t, "systemctl stop "+services+`
		umount /srv/disk1
		chown distrifs: /srv/disk1
		mount -t tmpfs -o uid=distrifs tmpfs /var/lib/distrifs/master`)
	for _, unit := range strings.Fields(services) {
		if _, err := h.try("systemctl start " + unit); err == nil {
			t.Errorf("%s started without its disk", unit)
		}
		h.await(t, "journalctl -u "+unit+" | grep 'is not formatted: mount its disk'")
	}
	h.expect(t, "find /srv/disk1 /var/lib/distrifs/master -mindepth 1", "")

	h.run(t, "mount --bind /media/disk1 /srv/disk1; umount /var/lib/distrifs/master")
	h.await(t, "systemctl is-active distrifs-master && systemctl is-active distrifs-chunkd")
	hosts[0].await(t, "distrifs health")
}

func checkReboot(t *testing.T, hosts []*host) {
	client := hosts[2]
	sum := client.run(t, "head -c 3M /dev/urandom | tee /mnt/distrifs/unsynced | sha256sum")
	for _, h := range []*host{client, hosts[1], hosts[0]} {
		h.powerOff(t)
	}
	// One master of three has no quorum, and its host finishes booting nevertheless.
	hosts[0].boot(t)
	hosts[0].expect(t, "systemctl is-active "+services, "active\nactive")
	hosts[0].expect(t, "curl -s -o /dev/null -w '%{http_code}' http://localhost:9430/readyz", "503")
	hosts[1].boot(t)
	client.boot(t)
	client.await(t, "mountpoint /mnt/distrifs")
	client.expect(t, "sha256sum </mnt/distrifs/unsynced", sum)
	hosts[0].await(t, "distrifs health")
}

func checkRemoval(t *testing.T, hosts []*host) {
	const data = "find /srv/disk1 /var/lib/distrifs -name 'chunk-*' -o -name '*.pem' -o -name member | sort; id distrifs"
	h := hosts[1]
	before := h.run(t, data)
	if !strings.Contains(before, "chunk-") || !strings.Contains(before, "master.pem") {
		t.Fatalf("the host has no data: %s", before)
	}
	const state = "systemctl show -p ActiveState,UnitFileState " + services
	h.run(t, "systemctl disable distrifs-master; systemctl stop distrifs-chunkd")
	was := h.run(t, state)
	h.expect(t, "dpkg -r distrifs >/dev/null 2>&1; pgrep -u distrifs || true", "")
	h.run(t, "dpkg -i distrifs_*_amd64.deb")
	h.expect(t, state, was)

	h.run(t, "cp /etc/distrifs/*.conf .; dpkg --purge distrifs")
	h.expect(t, data, before)
	h.expect(t, "ls /etc/distrifs", "credentials")
	h.expect(t, "pgrep -u distrifs || true; find /usr/bin /usr/sbin /etc/systemd/system /usr/lib/systemd/system-generators -name '*distrifs*'", "")
}

// checkTarball brings the purged host back into the cluster.
func checkTarball(t *testing.T, hosts []*host) {
	h := hosts[1]
	h.run(t, `tar -C /usr/local --strip-components=1 --no-overwrite-dir -xf distrifs-*-linux-amd64.tar.gz
		/usr/local/share/distrifs/setup
		cp master.conf chunkd.conf /etc/distrifs
		/sbin/mount.distrifs --help
		systemctl enable --now `+services)
	h.await(t, "curl -sf http://localhost:9430/readyz && curl -sf http://localhost:9431/readyz")
	hosts[0].await(t, "distrifs health && distrifs fsck")
}
