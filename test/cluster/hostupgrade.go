package cluster

import (
	"cmp"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// The stand-in for systemctl leaves a restart to the test, and waits until it is done. That for
// distrifs-mount spares the mounts of other tests.
const (
	systemctlScript = `#!/bin/sh
[ "$1" = restart ] || exit 0
: >"$REQUESTS/$2"
while [ -e "$REQUESTS/$2" ]; do sleep 0.05; done
`
	mountScript = `#!/bin/sh
[ "$2" != "$MOUNT" ] || exec "$PROGRAM" "$@"
`
)

// UpgradeHost runs 'distrifs hosts upgrade' on the host of a master and a chunkserver, of which one
// may be nil, and returns its output. A mount at the path counts as being on that host.
func (c *Cluster) UpgradeHost(master, chunkserver *Process, mountPath string) string {
	c.t.Helper()
	dir := c.t.TempDir()
	for name, script := range map[string]string{"systemctl": systemctlScript, "distrifs-mount": mountScript} {
		// A child writes it: a process forked while this one has it open would make it busy.
		c.Command(dir, "sh", "-c", `printf %s "$1" >"$0"; chmod +x "$0"`, name, script).Must()
	}
	requests := c.t.TempDir()
	cmd := exec.Command(Binary(c.t, "distrifs"), "hosts", "upgrade")
	cmd.Env = environment("DISTRIFS_MASTER="+c.MasterList(), "PATH="+dir+":"+os.Getenv("PATH"),
		"REQUESTS="+requests, "MOUNT="+mountPath, "PROGRAM="+Binary(c.t, "distrifs-mount"))
	job := c.start(cmp.Or(master, chunkserver).Host, "/", "distrifs", cmd)
	Until(c.t, JobLimit, "the upgrade has ended", func() error {
		for unit, p := range map[string]*Process{"distrifs-master": master, "distrifs-chunkd": chunkserver} {
			if request := filepath.Join(requests, unit); exists(request) {
				p.Stop()
				p.Launch()
				return errors.Join(os.Remove(request), errors.New("restarted "+unit))
			}
		}
		if !job.Done() {
			return errors.New(strings.TrimSpace(job.Output()))
		}
		return nil
	})
	return job.Must()
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
