package security

import (
	"fmt"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
)

// Only the chunkserver's disk and a saved key survive, and nothing runs when the restore begins.
func TestRestoreFromAChunkserverKeepsRevocations(t *testing.T) {
	t.Parallel()
	u := newTerminal(t, cluster.Bare(t)).at(fmt.Sprint("127.0.0.1:", cluster.FreePort(t)))
	store, laptop := u.on("store"), u.on("laptop")
	serve := func(flags string) *cluster.Job {
		master := u.background("exec distrifs-master --listen $M --replicas 1 --dead-after 2s --lease-time 1s 2>>master.log " + flags)
		u.eventually("distrifs identities list")
		return master
	}
	const chunkserver = "exec distrifs-chunkd --dir disk 2>>chunkd.log"

	u.ok("distrifs init --dir m")
	master := serve("--dir m --backup-every 1s")
	u.ok("distrifs token create --role chunkserver >t1; distrifs token create --role client --name laptop >t2")
	store.ok("distrifs join <t1")
	laptop.ok("distrifs join <t2")
	chunkd := store.background(chunkserver)
	laptop.eventually("echo hello >file; distrifs cp file :/file")
	u.eventually("distrifs status | grep 'backup  *on chunkserver 1, .*nothing has changed'")
	u.eventually("rm -rf old; mkdir old; cp disk/backups/*.backup old/") // one may be replaced meanwhile
	u.ok("cat old/* >all; stat -c %a disk/backups old/*", "700\n600")
	noSecrets(u, []string{"t1", "t2"}, []string{"m/credentials/master.pem", "m/credentials/admin.pem"}, []string{"all"})

	u.ok("distrifs identities revoke laptop")
	master.Kill()
	chunkd.Kill()
	u.ok("distrifs restore old disk --dir newest", "from ", "s old")
	u.ok("distrifs restore old --dir r; install -D -m 600 m/credentials/master.pem r/credentials/master.pem")
	serve("--dir r")
	store.background(chunkserver)
	u.eventually("distrifs cat :/file | grep hello")
	laptop.refused("distrifs cat :/file", "was revoked")
}
