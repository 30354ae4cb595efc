package packages

import (
	"os"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/test/internal/expect"
)

// checkMirrorService sets the unit up as docs/MIRRORING.md says. Two exports of one cluster stand for
// its two clusters.
func checkMirrorService(t *testing.T, hosts []*host) {
	page, err := os.ReadFile("../../docs/MIRRORING.md")
	expect.NoError(t, err)
	_, settings, _ := strings.Cut(string(page), "```ini\n")
	settings, _, _ = strings.Cut(settings, "```")
	h := hosts[0]
	h.run(t, `for end in main offsite; do
			distrifs mkdir :/$end
			distrifs join --master server1 --name mirror-$end --credentials /var/lib/distrifs-mirror/$end \
				< <(distrifs token create --role client --export /$end --manage 2>/dev/null)
		done
		distrifs cp :/sample :/main/
		cat >/etc/distrifs/mirror-db.conf <<<'`+strings.NewReplacer("=main:/db", "=server1:/main", "=offsite:/db", "=server2:/offsite", "=5m", "=2s").Replace(settings)+`'
		chmod 600 /etc/distrifs/mirror-db.conf; /var/lib/dpkg/info/distrifs.postinst configure
		systemctl enable --now distrifs-mirror@db
		systemd-analyze security --threshold=25 distrifs-mirror@db`)
	h.await(t, "distrifs mirror verify :/main :/offsite || { journalctl -u distrifs-mirror@db; false; }")
	h.run(t, "distrifs mirror promote :/offsite")
	h.await(t, "systemctl is-failed distrifs-mirror@db") // and is not restarted
	h.run(t, `journalctl -u distrifs-mirror@db | grep -F 'has been promoted'
		systemctl disable distrifs-mirror@db; systemctl reset-failed distrifs-mirror@db
		distrifs mirror forget :/main; rm /etc/distrifs/mirror-db.conf`)
}
