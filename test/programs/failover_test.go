//go:build failover

package programs

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

var failovers = flag.Int("failovers", 20, "how often the leader is deposed")

// PostgreSQL and SQLite, with both kinds of journal and from two mounts, commit transactions while
// the leader is deposed in every way. None sees an error, and all that they committed is there.
func TestDatabasesThroughFailovers(t *testing.T) { // G1, G7, G8
	cluster.NeedsLeases(t)
	network, err := cluster.NewNetwork(t)
	expect.NoError(t, err)
	c := cluster.Start(t, cluster.Options{Masters: 3, Network: network})
	first, second := c.Mount(), c.Mount()

	p := newPostgres(t, c, first)
	p.launch(t)
	p.run(t, `pgbench -q -i -s 1 2>&1`)
	logs := filepath.Join(p.socket, "transactions") // a line for each one that was acknowledged
	pgbench := p.start(`exec pgbench -n -c 4 -j 1 -R 100 -T 36000 -l --log-prefix=` + logs + ` 2>&1`)
	// Checkpoints sync the tables and recycle the log's files.
	checkpoints := p.start(`while sleep 1; do echo 'CHECKPOINT;'; done | psql -qX -v ON_ERROR_STOP=1 2>&1`)
	known := func() int {
		text, err := os.ReadFile(onlyFile(t, logs+".*"))
		expect.NoError(t, err)
		return strings.Count(string(text), "\n")
	}

	wal, rollback := newDatabase(t, c, second.Path, "WAL"), newDatabase(t, c, second.Path, "DELETE")
	databases := []*database{wal, rollback}
	wal.write(second.Path, "a", endless)
	wal.write(second.Path, "b", endless)
	rollback.write(first.Path, "a", endless)
	rollback.write(second.Path, "b", endless)
	background := []*cluster.Job{pgbench, checkpoints, wal.watch(), rollback.watch()}

	progress := func() {
		t.Helper()
		goal := known() + 50
		cluster.Until(t, limit, "PostgreSQL commits", func() error {
			for _, job := range background {
				if job.Done() {
					t.Fatalf("a client ended: %s\nPostgreSQL: %s", tail(job.Output()), tail(p.server.Output()))
				}
			}
			if n := known(); n < goal {
				return fmt.Errorf("%d transactions", n)
			}
			return nil
		})
		for _, d := range databases {
			d.progress(t, 2, "a", "b")
		}
	}
	progress()
	for i := range *failovers {
		f := cluster.Failovers[i%len(cluster.Failovers)]
		undo := c.FailOver(f)
		progress()
		t.Logf("failover %d, %s: %d PostgreSQL transactions so far", i+1, f.Name, known())
		undo()
	}
	progress()

	for _, job := range background {
		job.Kill()
	}
	for _, d := range databases {
		for _, writer := range d.writers {
			writer.Kill()
		}
	}
	p.run(t, `pg_ctl -D . -m fast -w -t 600 stop`)
	for line := range strings.Lines(p.server.Must()) {
		// Killing its clients and stopping it are the only causes of complaint.
		bad := strings.Contains(line, "ERROR") || strings.Contains(line, "PANIC") || strings.Contains(line, "WARNING")
		if bad && !strings.Contains(line, "canceling") {
			t.Errorf("PostgreSQL logged: %s", line)
		}
	}
	first.Remount()
	second.Remount()
	p.run(t, `pg_checksums --check -D .`)
	p.launch(t)
	p.check(t, known())
	p.run(t, `pg_ctl -D . -m fast -w -t 600 stop`)
	for _, d := range databases {
		d.check(t, first.Path)
	}
}
