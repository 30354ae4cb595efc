package packages

import (
	"strings"
	"testing"
)

// checkFormat uses --format beside the packaged cluster, on directories and ports of its own.
func checkFormat(t *testing.T, hosts []*host) {
	h := hosts[0]
	h.run(t, `install -d -o distrifs -g distrifs /srv/new /srv/used /srv/open /srv/open2
		mkdir /srv/roots
		touch /srv/used/notes`)
	const files = "find /srv/new /srv/used /srv/roots /srv/open ! -name lock | sort; test ! -e /srv/absent"
	before := h.run(t, files)
	for command, want := range map[string]string{
		"distrifs-chunkd --format --dir /srv/new --dir /srv/absent":                   "no such directory",
		"distrifs-chunkd --format --dir /srv/new --dir /srv/roots":                    "belongs to user 0",
		"distrifs-chunkd --format --dir /srv/used":                                    `contains "notes"`,
		"distrifs-chunkd --require-formatted --dir /srv/absent":                       `"/srv/absent" is not formatted`,
		"distrifs-chunkd --dir /srv/new --listen 0.0.0.0:9521":                        "set --advertise",
		"distrifs-master --require-formatted --dir /srv/used --listen 127.0.0.1:9520": "is not formatted",
		"distrifs-master --require-formatted --dir /srv/open --join server2":          "is not formatted",
		"distrifs-master --format --dir /srv/open --root-owner root":                  "numeric user and group",
		"distrifs-master --format --dir /srv/disk1 --listen 127.0.0.1:9520":           "chunkserver's directory",
	} {
		if out, err := h.try(command); err == nil || !strings.Contains(out, want) || strings.Contains(out, "\n") {
			t.Errorf("%s: %v; want one line with %q", command, err, want)
		}
	}
	h.expect(t, files, before)

	// A disk is added to a running chunkserver.
	out := h.run(t, "echo DISTRIFS_DIR=/srv/new >>/etc/distrifs/chunkd.conf; distrifs-chunkd --config /etc/distrifs/chunkd.conf --format")
	if !strings.Contains(out, `"/srv/disk1": already formatted`) || !strings.Contains(out, `"/srv/new": formatted`) {
		t.Errorf("--format printed %q", out)
	}
	h.expect(t, "find /srv/new ! -user distrifs", "")
	h.run(t, "systemctl restart distrifs-chunkd")
	h.await(t, "distrifs status --json | grep /srv/new")

	// The masters of an open cluster are formatted explicitly, too.
	h.run(t, `export DISTRIFS_CREDENTIALS=none DISTRIFS_SECURE=false
		serve() { systemd-run -u $1 -p Type=notify -p User=distrifs distrifs-master --secure=false --credentials none --require-formatted --dir /srv/$1 --listen 127.0.0.1:$2; }
		distrifs-master --format --dir /srv/open --listen 127.0.0.1:9520 --root-owner 12:34
		serve open 9520
		distrifs-master --format --dir /srv/open2 --listen 127.0.0.1:9522 --join 127.0.0.1:9520
		serve open2 9522`)
	h.await(t, "distrifs --credentials none --master 127.0.0.1:9522 masters list | grep '9522.*follower'")
	h.run(t, "distrifs --credentials none stat 127.0.0.1:9520:/ | grep '12.*34'; systemctl stop open2 open")
}
