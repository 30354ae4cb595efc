package operators

import (
	"os"
	"regexp"
	"slices"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

func TestSamplesOfAHealthyCluster(t *testing.T) {
	t.Parallel()
	r := newReader(t, cluster.Options{Masters: 3, Chunkservers: 4, Racks: 1, Secure: true})
	r.alias("/srv/monday.backup", r.Dir+"/monday.backup")
	r.prepare("mkdir dir; echo data | tee a b; sync .")
	r.follows("docs/MIGRATING.md#1-prepare")
	r.follows("docs/BACKUP.md#taking-backups")
	expect.Contains(t, "health", r.prepare("distrifs health || true"), "All masters run on one machine")
	r.awaits("docs/OPERATIONS.md#checking-health")
	r.follows("docs/OPERATIONS.md#restarting-a-chunkserver")
	r.awaits("docs/MASTERS.md#checking-the-group", regexp.MustCompile(`(leader|follower) alive`))
	r.alias("server3:9420", r.Others(r.Leader())[0].Address)
	r.follows("docs/MASTERS.md#removing-a-master", regexp.MustCompile(`"master[^"]*"`))
}

func TestSamplesOfDecommissioning(t *testing.T) {
	t.Parallel()
	// At full speed, the disk could be empty before the command has printed how many chunks it holds.
	r := newReader(t, cluster.Options{Chunkservers: 2, MinReplicas: 1, MasterArgs: []string{"--repair-rate", "4KiB/s"}})
	server := r.Chunkservers[0]
	r.alias("decommission 4", "decommission "+server.Address)
	r.alias("/srv/disk2", server.Dir)
	r.prepare("seq 26000 | tee a b >/dev/null; sync a b") // more files would make the mount reserve chunks
	server.Stop()
	server.Args = append(server.Args, "--dir", r.Dir+"/new-disk")
	server.Launch()
	untilShown(t, r.Cluster, "/new-disk", "status", "--disks")
	r.AddChunkserver()
	r.WaitAlive()
	r.WaitHealthy(cluster.StartLimit)
	r.follows("docs/DISKS.md#replacing-a-disk-that-still-works")
	r.follows("docs/OPERATIONS.md#removing-a-chunkserver")
}

func TestSamplesOfDeadChunkservers(t *testing.T) {
	t.Parallel()
	r := newReader(t, cluster.Options{Chunkservers: 4, Racks: 4, MasterArgs: []string{"--repair-delay", "1h"}})
	r.prepare(`mkdir v; echo data | tee v/old big; sync .
		distrifs snapshot create :/v s; rm v/old; sync .
		distrifs trash set :/v --keep 1d; echo data >v/removed; sync .; rm v/removed; sync .`)
	for _, replicas := range r.ChunkFiles() {
		replicas[0].Server.Kill()
		break
	}
	r.awaits("docs/TROUBLESHOOTING.md#a-chunkserver-is-dead")
	r.awaits("docs/MONITORING.md#health")

	r.prepare("head -c 1M /dev/urandom >coded; sync .; distrifs policy set :/coded --erasure 2+1 --after 0")
	untilShown(t, r.Cluster, "ok 2+1 shards", "files", ":/coded")
	running := slices.DeleteFunc(slices.Clone(r.Chunkservers), func(p *cluster.Process) bool { return !p.Running() })
	running[0].Kill()
	untilShown(t, r.Cluster, "degraded 2+1 shards", "files", ":/coded")
	untilShown(t, r.Cluster, ") DOWN", "files", ":/coded")
	r.Tool("rm", ":/coded").Must()
	running[1].Kill()
	running[2].Kill()
	r.awaits("docs/OPERATIONS.md#damaged-files")
}

func TestSampleOfLocks(t *testing.T) {
	t.Parallel()
	r := newReader(t, cluster.Options{Chunkservers: 1})
	r.start("mkdir jobs; flock --no-fork jobs/nightly.lock sleep 600")
	untilShown(t, r.Cluster, "sleep", "locks")
	r.Command(r.Mount().Path, "flock", "--shared", "jobs/nightly.lock", "true")
	host, _ := os.Hostname()
	r.alias("node1", host)
	r.alias("node2", host)
	r.awaits("docs/TROUBLESHOOTING.md#finding-who-holds-a-lock")
}

// TestOneCommandNamesEachCulprit has the sample of trace.
func TestSamplesOfTop(t *testing.T) {
	t.Parallel()
	cluster.NeedsRoot(t, "to run programs as root")
	r := newReader(t, cluster.Options{Chunkservers: 2})
	r.alias("of ana", "of root")
	session := sessionOf(t, r.Cluster, r.mount)
	r.alias("limit 21", "limit "+session)
	r.prepare("distrifs sessions limit --ops 400 " + session) // to spare the processors
	r.start("while :; do echo data >load; done")              // a truncation asks the master, and an append would not
	calls := regexp.MustCompile(`^([A-Z]\w+ [\d.,]+ ?)+$|\w+\[\d+\]|\b(lookup|write|fsync|getattr|getxattr|open|flush|release)\b`)
	r.awaits("docs/TROUBLESHOOTING.md#who-loads-the-cluster", calls)
	r.follows("docs/TROUBLESHOOTING.md#limiting-a-mount")
}
