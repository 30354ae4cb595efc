package packages

import (
	"path/filepath"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
)

func TestMain(m *testing.M) {
	cluster.WithoutRaceDetector()
	cluster.ShippedTimers()
	cluster.Main(m)
}

// singleHost boots a host with the programs and a local cluster, which it has mounted at /mnt/other.
// The manual's host names are its own.
func singleHost(t *testing.T) *host {
	h := newHosts(t, filepath.Dir(cluster.Binary(t, "distrifs")), "gateway")[0]
	h.run(t, `install distrifs distrifs-{master,chunkd,mount} /usr/local/bin
		for name in {,u}mount.{,fuse.}distrifs; do ln -sf /usr/local/bin/distrifs-mount /sbin/$name; done
		sed -i 's/^127.0.0.1 /127.0.0.1 client1 m1 m2 m3 /' /etc/hosts
		mkdir /mnt/other /mnt/distrifs
		distrifs up --detach --dir /tmp/cluster --chunkservers 1 --mount /mnt/other
		install -D -m 600 -t /etc/distrifs/credentials /tmp/cluster/credentials/admin.pem`)
	return h
}

// addToFstab adds the nth fstab line of docs/MOUNTING.md.
func (h *host) addToFstab(t *testing.T, n int) {
	h.run(t, "cat >>/etc/fstab <<END\n"+codeBlocks(t, "MOUNTING.md", "fstab")[n]+"END\nsystemctl daemon-reload")
}

// worker expands to the PID of the process that serves a mount.
func worker(dir string) string {
	return "$(getfattr --absolute-names --only-values -n system.distrifs.process " + dir + " | cut -d' ' -f1)"
}
