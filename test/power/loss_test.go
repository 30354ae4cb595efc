package power

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// All replicas of some files vanish during an outage. The disks then look the same whether or not a
// file was synced, but only one that never was may come back short.
func TestLossOfSyncedDataStaysAnAlarm(t *testing.T) {
	needsDisks(t)
	t.Parallel()
	s := newSite(t, *seed, cluster.Options{Masters: 3})
	m, impatient := s.Mount(), s.NewMount("-o", "io-timeout=2s")
	lost := []string{"by-root", "by-fsync", "by-dsync", "by-rename", "by-link", "then-appended", "still-open"}
	s.Shell(m.Path, `
		echo doomed >by-root; echo spared >kept; sync .
		mkdir dir
		echo doomed >dir/1; mv dir/1 by-rename; sync dir
		echo doomed >dir/2; ln dir/2 by-link; rm dir/2; sync dir
		echo doomed >by-fsync; sync by-fsync
		echo doomed | dd of=by-dsync oflag=dsync status=none
		echo doomed >then-appended; sync then-appended; echo more >>then-appended`)
	holder := s.Command(m.Path, "bash", "-ec", `exec 3>still-open; echo doomed >&3; sync still-open
		echo unsynced >unsynced; sync dir; echo ready; sleep infinity`)
	s.jobs = append(s.jobs, holder)
	expect.Printed(t, holder, cluster.JobLimit, "ready")
	s.cut()

	removed := 0
	for _, files := range s.ChunkFiles() {
		for _, file := range files {
			data, err := os.ReadFile(file.Path)
			expect.NoError(t, err)
			if bytes.Contains(data, []byte("doomed")) {
				expect.NoError(t, os.Remove(file.Path))
				removed++
			}
		}
	}
	if removed < 2*len(lost) {
		t.Fatalf("%d synced files have only %d replicas", len(lost), removed)
	}
	s.Shell(s.Dir, "sync --file-system chunkserver-?")

	for range 2 { // the alarm survives another cut
		s.startServers(0)
		s.WaitAlive()
		for _, m := range []*cluster.Mount{m, impatient} {
			m.Launch()
			m.WaitReady()
		}
		if got := s.Shell(m.Path, "cat kept unsynced"); !strings.HasPrefix(got, "spared\n") || !strings.HasPrefix("spared\nunsynced\n", got) {
			t.Errorf("the files that were left alone have %q", got)
		}
		cluster.Until(t, recoveryLimit, "fsck names exactly the lost files", func() error { return s.fsckNames(lost, "unsynced", "kept") })
		var reads []*cluster.Job
		for _, name := range lost {
			reads = append(reads, s.Command("/", "cat", impatient.Path+"/"+name))
		}
		for i, read := range reads {
			expect.Contains(t, "cat "+lost[i], expect.Exit(t, "cat "+lost[i], read, cluster.JobLimit, 1), "Input/output error")
		}
		expect.Contains(t, "health", expect.Exit(t, "health", s.Tool("health", "--json"), cluster.JobLimit, 2), "missing_chunks")
		s.cut()
	}
}

func (s *site) fsckNames(lost []string, others ...string) error {
	out, err := s.Tool("fsck").Wait(cluster.JobLimit)
	named := func(name string) bool { return strings.Contains(out, "/"+name) }
	if err == nil || slices.ContainsFunc(others, named) || slices.ContainsFunc(lost, func(name string) bool { return !named(name) }) {
		return fmt.Errorf("it ends with %v:\n%s", err, out)
	}
	return nil
}
