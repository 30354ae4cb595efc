package operators

import (
	"errors"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// threeHosts returns a cluster whose host i has master i and chunkserver i.
func threeHosts(t *testing.T) cluster.Options {
	network, err := cluster.NewNetwork(t)
	if err != nil {
		t.Skip(err)
	}
	return cluster.Options{Masters: 3, Network: network, SharedHosts: true, Secure: true, Memory: true, Background: -1}
}

func refused(t *testing.T, c *cluster.Cluster, reason string, args ...string) {
	t.Helper()
	if out, err := c.Tool(args...).Wait(cluster.JobLimit); err == nil || !strings.Contains(out, reason) || strings.Contains(out, "==>") {
		t.Fatalf("%v: want a refusal with %q, got %v and\n%s", args, reason, err, out)
	}
}

func awaitHostState(t *testing.T, c *cluster.Cluster, host, state string) {
	t.Helper()
	row := regexp.MustCompile(`(?m)^` + regexp.QuoteMeta(host) + ` (.* )?` + state + `$`)
	cluster.Until(t, cluster.StartLimit, host+" is "+state, func() error {
		if out, _ := c.Tool("hosts").Wait(cluster.JobLimit); !row.MatchString(out) {
			return errors.New(out)
		}
		return nil
	})
}

func TestHostsAreServicedAndUpgraded(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, threeHosts(t))
	load := c.Load(c.Mount())
	load.Progress()
	i := slices.Index(c.Masters, c.Leader())
	master, chunkserver, next := c.Masters[i], c.Chunkservers[i], (i+1)%3
	name, other := master.Host.Address, c.Masters[next].Host.Address

	expect.Contains(t, "the dry run", c.Tool("hosts", "service", name, "--dry-run").Must(), "would start the maintenance")
	awaitHostState(t, c, name, "ok")
	for range 2 {
		expect.Contains(t, "service", c.Tool("hosts", "service", name).Must(), "safe to reboot "+name)
	}
	if c.Leader() == master {
		t.Error("the host still leads")
	}
	refused(t, c, name+" is in maintenance", "hosts", "service", other)
	master.Kill()
	chunkserver.Kill()
	load.Progress()
	master.Launch()
	chunkserver.Launch()
	awaitHostState(t, c, name, "ok")

	out := c.UpgradeHost(c.Masters[next], c.Chunkservers[next], c.Mounts[0].Path)
	if !regexp.MustCompile(`(?s)restart distrifs-master.*restart distrifs-chunkd.*now runs.*is upgraded`).MatchString(out) {
		t.Errorf("the upgrade: %s", out)
	}
	load.Finish()
	sample := steps(t, "docs/HOSTS.md#listing-the-hosts")[0]
	expect.NoError(t, sample.Match(c.Tool(strings.Fields(sample.Command)[1:]...).Must(), regexp.MustCompile(`^\S+ (leader|follower)`)))
}

func TestHostsAreRetiredDeadOrAlive(t *testing.T) {
	t.Parallel()
	cluster.NeedsProgram(t, "nsenter")
	c := cluster.Start(t, threeHosts(t))
	load := c.Load(c.Mount())
	load.Progress()
	master, old := c.Masters[2], c.Chunkservers[2]
	dead, alive := master.Host.Address, c.Masters[1].Host.Address
	refused(t, c, "2 running hosts would be left for 3 replicas", "hosts", "retire", dead)
	refused(t, c, "not the name of exactly one host", "hosts", "retire", "192.0.2.1")

	master.Kill()
	old.Kill()
	awaitHostState(t, c, dead, "DOWN")
	advice, _ := c.Tool("health").Wait(cluster.JobLimit)
	expect.Contains(t, "health", advice, "'distrifs hosts retire "+dead+"'")
	refused(t, c, dead+" is down", "hosts", "service", alive)
	expect.Contains(t, "the dry run", c.Tool("hosts", "retire", dead, "--dry-run").Must(), "would remove the master")
	awaitHostState(t, c, dead, "DOWN")
	for range 2 {
		expect.Contains(t, "retire", c.Tool("hosts", "retire", dead).Must(), "has retired "+dead, "until you add a host")
	}
	load.Progress()

	// The replacement has the old address.
	for _, p := range []*cluster.Process{master, old} {
		if err := errors.Join(os.RemoveAll(p.Dir), os.RemoveAll(p.Credentials)); err != nil {
			t.Fatal(err)
		}
	}
	c.Reenroll(master) // the names are free only if they were revoked
	c.Join(old.Name, auth.RoleChunkserver, nil)
	master.Launch()
	old.Launch()
	c.WaitMasters()
	awaitHostState(t, c, dead, `(leader|follower) +4 .* ok`)

	c.AddChunkserver()
	c.WaitAlive()
	refused(t, c, "is retired already", "hosts", "retire", dead)
	c.Tool("masters", "transfer", c.Masters[1].Address).Must()
	// The host retires itself, as the leader. The name of its chunkserver's identity says that it is "1".
	own := c.Command("/", "nsenter", "--net="+c.Masters[1].Host.NamespacePath(), cluster.Binary(t, "distrifs"), "hosts", "retire", alive,
		"--master", c.Masters[1].Address, "--credentials", c.Join("admin-1", auth.RoleAdmin, nil))
	expect.Contains(t, "retire", own.Must(), "may be switched off", "revoke the identity chunkserver-1", "revoke the identity admin-1")
	c.Masters[1].Wait(cluster.StopLimit)
	c.Chunkservers[1].Kill()
	expect.Contains(t, "the repetition", c.Tool("hosts", "retire", alive).Must(), "may be switched off")
	load.Finish()
	c.WaitHealthy(cluster.StartLimit)
	if out := c.Tool("hosts").Must(); strings.Contains(out, alive) {
		t.Errorf("%s is still listed:\n%s", alive, out)
	}
}
