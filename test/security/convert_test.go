package security

import (
	"os"
	"testing"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// An operator follows what `secure` prints. No process restarts, and no writer sees an error.
func TestConvertByHand(t *testing.T) {
	testsize.Timers(t)
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Open: true, Masters: 3, ChunkSize: 1 << 20, Memory: true, MasterArgs: []string{"--lease-time", "4s"}})
	u, load := newTerminal(t, c), c.Load(c.Mount(), c.Mount())
	straggler := c.Mount()
	all := u
	u = u.at(c.Others(c.Leader())[0].Address) // which is among the last to speak TLS
	step := func(role string, processes ...*cluster.Process) {
		t.Helper()
		expect.Contains(t, "secure", u.refused("distrifs secure", "still open"), "distrifs token create", "--role "+role, "distrifs join")
		all.ok("distrifs status", "STILL OPEN")
		u.ok("distrifs token create --uses 3 --role " + role + " >token")
		for _, p := range processes {
			if _, err := os.Stat(auth.File(p.Dir+"/credentials", auth.RoleMaster)); err == nil {
				continue // it led when the conversion began
			}
			u.with(auth.SearchVariable + "=" + p.Credentials).ok("distrifs join token")
			u.eventually("grep 'using new credentials' " + p.Log)
			load.Progress()
		}
	}
	u.ok("distrifs status", "OPEN")
	step("master", c.Masters...)
	step("chunkserver", c.Chunkservers...)
	c.FailOver(cluster.KillLeader)()
	step("client", c.Mounts[0].Process, c.Mounts[1].Process)
	u.ok("distrifs ls --credentials none :/; ls " + straggler.Path)

	u.ok("distrifs secure --force", "the cluster is secure")
	u.ok("distrifs secure; distrifs status", "the cluster is secure", "secure, 9 identities")
	u.refused("distrifs ls --credentials none :/", "credentials")
	u.eventually("! mkdir -p " + straggler.Path + "/new$RANDOM")
	straggler.Kill()
	load.Verify()
	c.FailOver(cluster.KillLeader)()
	load.Progress()
	load.Finish()
}

func TestConvertLocalCluster(t *testing.T) {
	t.Parallel()
	u := localTerminal(t)
	u.ok("$UP --secure=false --masters 3; mkdir two; distrifs-mount $M two; grep '\"pid\"' cluster/cluster.json >pids; head -c 300000 /dev/urandom >data", "OPEN")
	t.Cleanup(func() { u.ok("umount two || fusermount3 -u two") })
	writer := u.background(`exec 3>mnt/log; n=0
		until test -e stop; do n=$((n+1)); echo $n >&3; cp data mnt/$n; sync mnt/$n; cmp data two/$n; echo $n >round; done
		exec 3>&-; seq $n | cmp - two/log`)
	progress := func() {
		t.Helper()
		u.ok("rm -f round")
		expect.While(t, writer, cluster.StartLimit, "the writer has done a round", func() error {
			_, err := os.Stat(u.path("round"))
			return err
		})
	}
	progress()
	u.ok("distrifs secure", u.path("cluster/credentials"), "the cluster is secure")
	progress()
	progress()
	u.ok("touch stop")
	writer.Must()
	u.ok("grep '\"pid\"' cluster/cluster.json | cmp - pids; distrifs secure; distrifs status", "secure, 7 identities")
	u.refused("distrifs status --credentials none", "credentials")
	u.private("cluster", 7)
	u.ok("distrifs down --dir cluster; $UP; cmp data mnt/1", "secure")
}
