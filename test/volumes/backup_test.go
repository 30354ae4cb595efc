package volumes

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/test/cluster"
)

// The table in docs/BACKUP.md, after snapshots, a clone and mirror rounds.
func TestMasterBackupRestoresAfterSnapshots(t *testing.T) {
	testsize.Timers(t)
	cluster.WithRaceDetector(t)
	cluster.NeedsRoot(t, "to mirror owners")
	t.Parallel()
	c := cluster.Start(t, cluster.Options{ChunkSize: chunkSize, Memory: true, MasterArgs: []string{"--lease-time", "2s", "--dead-after", "3s"}})
	m := c.Mount()
	s := restoreScene{scene{c, t}, m.Path}
	s.Shell(s.mount, `mkdir kept nightly source
		for v in kept nightly source; do seq 300000 | tee $v/{log,image,same,trashed} >/dev/null; sync $v/*; done`)
	for _, volume := range []string{":/kept", ":/nightly"} {
		s.Tool("quota", "set", volume, "--bytes", "100M").Must()
		s.Tool("trash", "set", volume, "--keep", "1h").Must()
	}
	s.snapshot("create", ":/kept", "old")
	before, usage := s.describe("kept"), s.Tool("quota", "list", "--json").Must()
	backup := filepath.Join(s.Dir, "saved")
	s.Tool("backup", backup).Must()

	for round := range 3 {
		s.snapshot("create", ":/kept", fmt.Sprint(round))
		s.snapshot("create", ":/nightly", "s")
		s.snapshot("clone", ":/nightly", "s", ":/copy")
		s.Tool("mirror", ":/source", ":/target", "--once", "--keep", "1").Must()
		s.Shell(s.mount, fmt.Sprintf(`echo another file | tee -a copy/log 1<>copy/image
			for v in kept nightly source; do
				echo more | tee -a $v/{log,trashed}
				echo round %d 1<>$v/image; sync $v/*
			done`, round))
		s.snapshot("delete", ":/nightly", "s")
		s.Tool("rm", "-r", ":/copy").Must()
	}
	s.Shell(s.mount, "rm {kept,nightly}/trashed; sync kept nightly")
	cluster.Until(t, cluster.StartLimit, "the replicas of the clones are deleted", func() error {
		_, err := s.Command(s.Dir, "bash", "-c", "! grep -rqs 'another file' chunkserver-?/??").Wait(cluster.JobLimit)
		return err
	})
	m.Stop()
	s.Master.Kill()
	s.Shell(s.Dir, "mv "+s.Master.Dir+" lost")
	s.Tool("restore", backup, "--dir", s.Master.Dir).Must()
	s.Master.Launch()

	// A snapshot has kept the old bytes of kept/image. The clones of nightly have reflinked the chunks
	// that were then appended to, so nothing proves where those came from.
	const changed = "nightly/image nightly/log nightly/trashed source/image"
	s.mount = s.Mount().Path
	s.Shell(s.mount, `for f in {kept,source}/{log,same,trashed} kept/image nightly/same; do seq 300000 | cmp - $f; done
		for f in `+changed+`; do if cat $f >/dev/null; then echo "$f can be read"; exit 1; fi; done`)
	lost, _ := s.Tool("files", "--lost").Wait(cluster.JobLimit)
	var named []string
	for _, match := range regexp.MustCompile(`(?m)^lost +1 +/(\S+)$`).FindAllStringSubmatch(lost, -1) {
		named = append(named, match[1])
	}
	if slices.Sort(named); strings.Join(named, " ") != changed {
		t.Errorf("the lost files are not %s:\n%s", changed, lost)
	}
	_, _ = s.Tool("fsck", "--accept").Wait(cluster.JobLimit) // it may report what it has accepted
	s.WaitHealthy(cluster.StartLimit)
	s.Shell(s.mount, `for f in log trashed; do seq 300000 | cmp - nightly/$f; done
		for v in nightly source; do (echo round 2; seq 300000 | tail -c +9) | cmp - $v/image; done`)
	s.holds("kept/.snapshots/old", before, "after the restore")
	if got := s.Tool("quota", "list", "--json").Must(); got != usage {
		t.Errorf("the quotas are\n%s\nand were\n%s", got, usage)
	}
	s.snapshot("create", ":/nightly", "s")
	s.Shell(s.mount, "echo again >>nightly/log; sync nightly/log; (seq 300000; echo again) | cmp - nightly/log")
	s.Tool("fsck").Must()
}
