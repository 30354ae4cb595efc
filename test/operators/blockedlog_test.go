package operators

import (
	"fmt"
	"syscall"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
)

// TestBystander in test/chaos blocks the logs of the servers and of a mount.

func TestMirrorGoesOnWithABlockedLog(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Open: true, Memory: true, Chunkservers: 1})
	m := c.Mount()
	c.Shell(m.Path, "mkdir v")
	command := cluster.WithBlockedLog(t, cluster.Binary(t, "distrifs"), "mirror", c.MasterList()+":/v", c.MasterList()+":/copy", "--every", "1s")
	mirror := c.Command("/", command[0], command[1:]...)
	c.Shell(m.Path, "for f in a b; do touch v/$f; until test -e copy/$f; do sleep 0.05; done; done")
	mirror.Signal(syscall.SIGTERM)
	mirror.Must()
}

func TestUpGoesOnWithABlockedLog(t *testing.T) {
	t.Parallel()
	l := newLocal(t)
	up := l.asUser(cluster.WithBlockedLog(t, cluster.Binary(t, "distrifs"), "up", "--dir", l.dir, "--mount", l.mount,
		"--port", fmt.Sprint(l.port), "--chunkservers", "1")...)
	l.Shell(l.Dir, "until mountpoint -q mount; do sleep 0.05; done; echo text >mount/a; sync mount/a")
	for _, p := range l.members() {
		if p.Role == "chunkserver" {
			l.Shell(l.mount, fmt.Sprintf("kill -KILL %d; echo text >b; sync b", p.Pid)) // so it must be restarted
		}
	}
	processes := l.members()
	if err := syscall.Kill(up.Pid(), syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	up.Must()
	l.gone(processes)
}
