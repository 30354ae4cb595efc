package operators

import (
	"fmt"
	"os"
	"regexp"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

func TestSamplesOfVolumes(t *testing.T) {
	t.Parallel()
	cluster.NeedsRoot(t, "to give files away")
	r := newReader(t, cluster.Options{})
	r.alias("alice", "nobody")
	r.prepare(`mkdir -p projects/build; seq 100000 >projects/file; chown nobody projects/file; sync .
		distrifs quota set :/projects --bytes 1T --inodes 1M
		distrifs quota set :/projects --user nobody --bytes 50G
		distrifs quota set :/projects --every-user --bytes 10G`)
	r.follows("docs/VOLUMES.md#volumes-and-quotas")
	r.prepare("distrifs volume create :/home; echo data >home/a; echo data >home/b; sync .")
	r.awaits("docs/SPACE.md#space")
	r.awaits("docs/SPACE.md#checking-the-sum")
	r.follows("docs/COMMANDS.md#commands-that-destroy-data")
	r.prepare("mkdir tenants; distrifs volume create :/tenants/red")
	r.follows("docs/VOLUMES.md#totals")
	r.prepare("mkdir scratch; echo data >scratch/a; echo data >scratch/b; sync .")
	r.awaits("docs/POLICIES.md#storage-policies")
	r.alias("/usr/bin/distrifs-mount", cluster.Binary(t, "distrifs-mount"))
	r.follows("docs/MOUNTING.md#upgrading-a-live-mount")
}

func TestSamplesOfSnapshots(t *testing.T) {
	t.Parallel()
	cluster.NeedsRoot(t, "for chattr")
	r := newReader(t, cluster.Options{Chunkservers: 1})
	r.prepare(`mkdir -p projects/build; cd projects; echo data >report.txt; echo data >ledger`)
	r.follows("docs/SNAPSHOTS.md#snapshots")
	r.prepare("mkdir -p home/alice; distrifs snapshot create :/home monday")
	r.follows("docs/SNAPSHOTS.md#snapshots/2")
	r.follows("docs/SNAPSHOTS.md#who-can-read-a-snapshot")
	const change = "cd projects; echo more >>ledger; touch notes.txt; "
	r.prepare("distrifs snapshot create :/projects monday; " + change + "mv build out; sync .")
	r.follows("docs/SNAPSHOTS.md#compare-clone-and-restore")
	r.prepare(change + "chattr +i ledger")
	r.follows("docs/SNAPSHOTS.md#compare-clone-and-restore/2")
	r.prepare(`cd projects; chattr -i ledger; head -c 1M /dev/urandom >large; chown 1001 large
		distrifs snapshot delete :/projects monday; distrifs snapshot create :/projects monday
		rm large; sync .; distrifs quota set :/projects --user 1001 --bytes 64K`)
	r.follows("docs/SNAPSHOTS.md#compare-clone-and-restore/3")
	r.follows("docs/SNAPSHOTS.md#schedules")
}

func TestSamplesOfTheDiskCache(t *testing.T) {
	t.Parallel()
	cluster.NeedsLeases(t)
	r := newReader(t, cluster.Options{Chunkservers: 1})
	r.prepare("mkdir dataset; head -c 3M /dev/urandom | split -b 1M - dataset/")
	r.mount.Remount()
	r.names = []string{"/mnt/distrifs", r.Mount("--cache-dir", t.TempDir()).Path}
	r.follows("docs/DISK-CACHE.md#warming-up")
}

func TestSamplesOfTheTrash(t *testing.T) {
	t.Parallel()
	cluster.NeedsRoot(t, "to remove files as root")
	r := newReader(t, cluster.Options{Chunkservers: 1})
	r.alias("alice", "root")
	r.prepare("mkdir site app photos; echo data | tee site/index.html app/{config,report.pdf} photos/{a,b,c,d}")
	r.follows("docs/TRASH.md#trash")
	r.prepare("rm -r site; sync .")
	r.follows("docs/TRASH.md#dry-runs")
	r.prepare("rm app/report.pdf; sync .")
	r.follows("docs/TRASH.md#beside-files-that-exist")
	r.prepare("rm -r photos; sync .; distrifs trash purge :/photos/a; distrifs trash purge :/photos/b")
	r.follows("docs/TRASH.md#what-is-missing")
}

func TestSamplesOfMirroring(t *testing.T) {
	t.Parallel()
	r := newReader(t, cluster.Options{Chunkservers: 1})
	offsite := cluster.Start(t, cluster.Options{Chunkservers: 1, Memory: true, Open: true, Background: -1})
	r.alias("main:", r.MasterList()+":")
	r.alias("offsite:", offsite.MasterList()+":")
	r.prepare("distrifs volume create :/db; echo data | tee db/orders db/stock")
	r.follows("docs/MIRRORING.md#mirroring")

	offsite.Chunkservers[0].Stop()
	for _, replicas := range offsite.ChunkFiles() {
		expect.NoError(t, os.Remove(replicas[0].Path))
	}
	offsite.Chunkservers[0].Launch()
	untilLine(t, offsite, []string{"mirror", "status", ":/db"}, `^state +damaged`)
	// That state begins while the chunkserver is away, when verify would still wait for it.
	cluster.Until(t, cluster.StartLimit, "the chunkserver has reported its chunks", func() error {
		status, err := offsite.Status()
		if err == nil && (!status.Nodes[0].Alive || status.Nodes[0].Reporting) {
			return fmt.Errorf("the master has %v", status.Nodes[0])
		}
		return err
	})
	r.follows("docs/MIRRORING.md#healing", regexp.MustCompile(`^(orders|stock):`))

	offsite.Tool("mirror", "promote", ":/db").Must()
	r.prepare("echo more | tee -a db/orders db/stock; sync .")
	r.follows("docs/MIRRORING.md#runbook", regexp.MustCompile(`"(orders|stock|\.)"`))
}
