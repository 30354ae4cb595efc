package packages

import (
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

func checkClientPackage(t *testing.T, admin, h *host) {
	h.run(t, "dpkg -i distrifs-client_*_amd64.deb")
	h.expect(t, "dpkg -L distrifs-client | grep -E 'master|chunkd|/system/' || getent passwd distrifs || true", "")
	h.expect(t, `diff <(dpkg-deb -c distrifs-client_*.deb | awk '!/^d/ { print substr($6, 2) }' | sed s/vendor-completions/site-functions/ | sort) \
		<(rpm -qp --qf '[%{FILEMODES:perms} %{FILENAMES}\n]' distrifs-client-*.rpm | awk '!/^d/ { print $2 }' | sort)`, "")
	h.run(t, "man mount.distrifs >page; grep -F io-timeout page; test -s /usr/share/bash-completion/completions/distrifs-mount")
	lines := setupLines(admin.run(t, setupFirst))
	h.refuses(t, lines[0], "a server needs the package distrifs")
	h.run(t, strings.TrimSuffix(lines[1], "/distrifs"))
	h.run(t, "distrifs setup --mount /srv/second; cmp /mnt/sample /srv/second/sample; umount /srv/second")
	sum := admin.run(t, "distrifs cat :/sample | sha256sum")
	h.expect(t, "sha256sum </mnt/sample", sum)

	// A client may become a server, but no server loses its services by accident.
	h.run(t, "dpkg -i distrifs_*_amd64.deb; test -x /usr/bin/distrifs-chunkd")
	if out, err := h.try("dpkg -i distrifs-client_*_amd64.deb"); err == nil || !strings.Contains(out, "conflict") {
		t.Errorf("the client package over the full one: %v: %s", err, out)
	}
	h.expect(t, "sha256sum </mnt/sample; umount /mnt", sum)
	checkFourthServer(t, admin, h, lines[0])
	h.powerOff(t)
}

// checkLeftovers puts programs where an earlier `make install` left them.
func checkLeftovers(t *testing.T, hosts []*host) {
	h := hosts[1]
	for _, name := range strings.Fields(services) {
		h.expect(t, `ln -sf /bin/false /usr/local/bin/`+name+`
			systemctl restart `+name+`
			rm /usr/local/bin/`+name+`
			readlink /proc/$(systemctl show --value -p MainPID `+name+`)/exe`, "/usr/bin/"+name)
	}
	hosts[0].await(t, "distrifs health")
}

// checkOrder reboots a host that has a network data disk, both servers, the guide's mount, and a
// service that keeps the mount busy. The disk and the service are slow, so that a missing order shows.
func checkOrder(t *testing.T, hosts []*host) {
	h := hosts[2]
	h.run(t, `cd /etc/systemd/system
		cat >iscsi.service <<-END
		[Unit]
		Wants=remote-fs-pre.target
		Before=remote-fs-pre.target
		[Service]
		Type=oneshot
		RemainAfterExit=yes
		ExecStart=sleep 1
		[Install]
		WantedBy=multi-user.target
		END
		cat >app.service <<-END
		[Unit]
		After=remote-fs.target
		[Service]
		Type=oneshot
		RemainAfterExit=yes
		WorkingDirectory=/mnt/distrifs
		ExecStart=sh -c 'echo started >>app'
		ExecStop=sh -c 'sleep 1; echo stopped >>app'
		[Install]
		WantedBy=multi-user.target
		END
		mkdir -p /srv/iscsi /var/log/journal
		install -d -o distrifs -g distrifs /var/lib/lun /var/lib/lun/chunks
		echo '/var/lib/lun /srv/iscsi none bind,_netdev 0 0' >>/etc/fstab
		echo 'DISTRIFS_DIR=/srv/iscsi/chunks' >>/etc/distrifs/chunkd.conf
		systemctl enable iscsi app
		mount /srv/iscsi
		distrifs-chunkd --config /etc/distrifs/chunkd.conf --format`)
	h.expect(t, "systemd-analyze verify --generators=yes multi-user.target 2>&1 | grep -i -e cycle -e distrifs || true", "")
	h.powerOff(t)
	h.boot(t)
	h.await(t, "systemctl is-active app && journalctl --flush")
	h.expect(t, "systemctl show --value -p NRestarts distrifs-chunkd", "0")
	h.powerOff(t)
	h.boot(t)
	h.await(t, "systemctl is-active app")
	h.expect(t, "cat /mnt/distrifs/app", "started\nstopped\nstarted")

	events := strings.Split(h.run(t, `journalctl -o json --output-fields=UNIT,JOB_TYPE,JOB_RESULT _PID=1 |
		perl -ne '%f = /"(\w+)":"([^"]*)"/g; print "$f{JOB_TYPE} $f{UNIT} $f{JOB_RESULT}\n" if $f{JOB_RESULT}'`), "\n")
	for _, order := range [][]string{
		{"start srv-iscsi.mount", "start distrifs-chunkd.service", "start mnt-distrifs.mount", "start app.service",
			"stop app.service", "stop mnt-distrifs.mount", "stop distrifs-chunkd.service", "stop srv-iscsi.mount"},
		{"start distrifs-master.service", "start mnt-distrifs.mount", "stop mnt-distrifs.mount", "stop distrifs-master.service"},
	} {
		var at []int
		for _, event := range order {
			at = append(at, slices.Index(events, event+" done"))
		}
		if at[0] < 0 || !slices.IsSorted(at) {
			t.Errorf("want the order %q in:\n%s", order, strings.Join(events, "\n"))
		}
	}
	hosts[0].await(t, "distrifs health")
}

// generate runs a systemd generator on an fstab, and returns the directory with its units.
func generate(t *testing.T, program, fstab string, env ...string) (dir string) {
	dir = t.TempDir()
	expect.NoError(t, os.WriteFile(filepath.Join(dir, "fstab"), []byte(fstab+"\n"), 0o644))
	cmd := exec.Command(program, dir, dir, dir)
	cmd.Env = append(env, "PATH=/usr/bin:/bin", "SYSTEMD_FSTAB="+dir+"/fstab", "SYSTEMD_LOG_TARGET=console")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", program, err, out)
	}
	return dir
}

func TestTheManualsMountsComeBeforeServices(t *testing.T) {
	const generator = "/usr/lib/systemd/system-generators/systemd-fstab-generator"
	cluster.NeedsProgram(t, generator)
	for _, name := range []string{"GETTING-STARTED.md", "PACKAGES.md", "MOUNTING.md"} {
		page, err := os.ReadFile("../../docs/" + name)
		expect.NoError(t, err)
		line := regexp.MustCompile(`[\w,]+ /mnt/distrifs distrifs .* 0 0`).Find(page)
		unit, err := os.ReadFile(generate(t, generator, string(line)) + "/mnt-distrifs.mount")
		if !regexp.MustCompile(`(?m)^Before=.*remote-fs.target`).Match(unit) {
			t.Errorf("%s: %q gives no order before remote-fs.target: %v\n%s", name, line, err, unit)
		}
	}
}

func TestGeneratorOrdersTheServers(t *testing.T) {
	cluster.NeedsProgram(t, "systemd-escape")
	etc := t.TempDir()
	for name, text := range map[string]string{
		"chunkd.conf":  "#DISTRIFS_DIR=/no\nDISTRIFS_DIR=/srv/a/\r\n export DISTRIFS_DIR = \"/srv/b c\" # new\nDISTRIFS_DIR='/srv/d #e'\nDISTRIFS_DIR=/srv/f # g\nDISTRIFS_DIR=relative/d\nDISTRIFS_BACKUP_DIR=/no",
		"native.mount": "[Mount]\nType=fuse.distrifs\nOptions=ro,_netdev\n",
		"local.mount":  "[Mount]\nType=distrifs\n",
	} {
		expect.NoError(t, os.WriteFile(filepath.Join(etc, name), []byte(text), 0o644))
	}
	dir := generate(t, "../../packaging/scripts/generator", `m1,m2 /mnt/a\040ü distrifs ro,_netdev,nofail 0 0
m1:/sub /mnt/b fuse.distrifs _netdev 0 0
m1 /mnt/local distrifs defaults 0 0
nas:/ /mnt/nfs nfs _netdev 0 0`, "DISTRIFS_ETC="+etc, "DISTRIFS_UNITS="+etc)
	const before = `Before=mnt-a\x20\xc3\xbc.mount Before=mnt-b.mount Before=native.mount`
	for server, want := range map[string]string{
		"chunkd": `[Unit] After=srv-a.mount After=srv-b\x20c.mount After=srv-d\x20\x23e.mount After=srv-f.mount After=srv.mount ` + before,
		"master": "[Unit] " + before,
	} {
		text, err := os.ReadFile(dir + "/distrifs-" + server + ".service.d/mounts.conf")
		if got := strings.Join(strings.Fields(string(text)), " "); got != want {
			t.Errorf("%s: %v\ngot  %s\nwant %s", server, err, got, want)
		}
	}
}

func TestGeneratorRetriesOnlyTheMountsOfTheBoot(t *testing.T) {
	cluster.NeedsProgram(t, "systemd-escape")
	dir := generate(t, "../../packaging/scripts/generator", `m1 /mnt/a-b distrifs _netdev,dial-timeout=1m 0 0
m1 /mnt/c fuse.distrifs _netdev,nofail 0 0
m1 /mnt/manual distrifs _netdev,noauto 0 0
m1 /mnt/auto distrifs _netdev,x-systemd.automount 0 0
m1 /mnt/wanted distrifs _netdev,x-systemd.wanted-by=app.service 0 0
m1 /mnt/required distrifs _netdev,x-systemd.required-by=app.service 0 0
nas:/ /mnt/nfs nfs _netdev 0 0`)
	got := slices.Sorted(maps.Keys(tree(t, dir+"/remote-fs.target.wants")))
	want := []string{`/distrifs-retry@mnt-a\x2db.mount.service`, "/distrifs-retry@mnt-c.mount.service"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
