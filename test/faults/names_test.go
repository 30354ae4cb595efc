package faults

import (
	"strings"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
)

// DNS fails before the mount or the chunkservers have needed any chunkserver's name.
func TestClusterOutlivesItsNameServers(t *testing.T) {
	o := group()
	o.Network, o.Named, o.Background = newNetwork(t), []string{"distrifs-master", "distrifs-chunkd"}, -1
	c := cluster.Start(t, o)
	m := c.Mount()
	o.Network.SilenceNameServers()

	doctor := c.Tool("doctor", "--master", c.Master.Host.Address)
	c.Shell(m.Path, "seq 1000 >f; sync f")
	c.WaitHealthy(cluster.StartLimit)
	out, _ := doctor.Wait(cluster.JobLimit)
	for _, want := range []string{"no name server answers", "accept connections from here"} {
		if !strings.Contains(strings.Join(strings.Fields(out), " "), want) {
			t.Errorf("doctor does not say %q:\n%s", want, out)
		}
	}

	old := c.Leader()
	old.Kill()
	c.Leader(old)
	c.Shell(m.Path, "seq 2000 >g; sync g")
	if out, err := m.Restart(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	c.Shell(m.Path, "seq 1000 | cmp - f; seq 2000 | cmp - g; seq 10 >h; sync h")
}
