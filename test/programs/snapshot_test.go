package programs

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
)

var snapshots = flag.Int("snapshots", 2, "how often the tests of clones snapshot a running database")

// Each snapshot must look like a power cut that lost no committed transaction.
func TestPostgreSQLRecoversInClones(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{})
	m := c.Mount()
	p := newPostgres(t, c, m)
	p.launch(t)
	p.run(t, `pgbench -q -i -s 1 2>&1`)
	logs := filepath.Join(p.socket, "transactions")
	load := p.start(`pgbench -n -c 4 -j 1 -T 3600 -l --log-prefix=` + logs + ` 2>&1`)
	known := make([]int, 1+*snapshots) // transactions acknowledged before each snapshot, from 1
	for i := 1; i < len(known); i++ {
		cluster.Until(t, limit, "more transactions are done", func() error {
			text, err := os.ReadFile(onlyFile(t, logs+".*"))
			if err != nil || load.Done() {
				t.Fatalf("pgbench: %v: %s", err, tail(load.Output()))
			}
			if known[i] = strings.Count(string(text), "\n"); known[i] == known[i-1] {
				return fmt.Errorf("%d are", known[i])
			}
			return nil
		})
		c.Tool("snapshot", "create", p.dir, fmt.Sprint(i)).Must()
	}
	p.run(t, `pg_ctl -D . -m fast -w stop`)

	for i := 1; i < len(known); i++ {
		clone := &postgres{c: c, dir: fmt.Sprint(m.Path, "/clone", i), socket: p.socket}
		c.Tool("snapshot", "clone", p.dir, fmt.Sprint(i), clone.dir).Must()
		clone.launch(t)
		clone.check(t, known[i])
		clone.run(t, `pg_ctl -D . -m fast -w stop; pg_checksums --check -D .; rm -r ./*`)
	}
	c.Tool("fsck").Must()
}

func TestSQLiteRecoversInClones(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{})
	m := c.Mount()
	dir := filepath.Join(m.Path, "live")
	run(t, c, m.Path, `mkdir live`)
	databases := []*database{newDatabase(t, c, dir, "WAL"), newDatabase(t, c, dir, "DELETE")}
	for _, d := range databases {
		d.write(dir, "a", endless)
	}
	for i := range *snapshots {
		var known []int
		for _, d := range databases {
			d.progress(t, 3, "a")
			known = append(known, acknowledged(d.writers["a"]))
		}
		clone := fmt.Sprint(m.Path, "/clone", i)
		c.Tool("snapshot", "create", dir, fmt.Sprint(i)).Must()
		c.Tool("snapshot", "clone", dir, fmt.Sprint(i), clone).Must()
		for n, d := range databases {
			copy := database{c: c, dir: clone, name: d.name}
			complete := fmt.Sprintf(`SELECT count(*) = max(n) AND max(n) >= %d FROM entries;`, known[n])
			if out := copy.query(t, `PRAGMA integrity_check;`+consistent+complete); out != "ok\n1\n1\n" {
				t.Errorf("%s in clone %d: integrity, consistency and completeness: %s", d.name, i, out)
			}
		}
	}
}
