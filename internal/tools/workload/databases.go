package workload

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
)

// DatabaseWorkloads returns databases that are alone on one mount, and rely on the page cache for
// files that they keep changing.
func DatabaseWorkloads(c Config) []*Workload {
	database := func(in input, count int, run func(ctx context.Context, dir string, count int) (Result, error)) *Workload {
		return in.workloadIn(Databases, 1, func(ctx context.Context, dir string) (Result, error) { return run(ctx, dir, count) })
	}
	rows, keys := c.scaled(160_000), c.scaled(100_000)
	return []*Workload{
		database(input{"myisam", "mariadbd", 2 * int64(rows) * valueSize, leaveEmpty}, rows, myISAM),
		database(input{"gdbm", "gdbmtool", 2 * int64(keys) * valueSize, leaveEmpty}, keys, gdbm),
		database(input{"sqlite_commit_scans", "sqlite3", sqliteBytes, fillSQLite}, c.SQLiteCommits(), scanAfterCommits),
	}
}

// SQLiteCommits is the number of commits in sqlite_commit_scans.
func (c Config) SQLiteCommits() int { return c.scaled(400) }

const valueSize = 200

// myISAM fills a table, and then alternates between reading ten random rows and updating one. In
// bootstrap mode the server runs its standard input, and needs no socket or system tables.
func myISAM(ctx context.Context, dir string, rows int) (Result, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return Result{}, err
	}
	script := fmt.Appendf(nil, `create database bench;
use bench;
create table t(k int primary key, n int, v binary(%d)) engine=MyISAM;
insert into t select seq, 0, seq from seq_0_to_%d;
`, valueSize, rows-1)
	random, updates := rand.New(rand.NewPCG(1, 2)), rows/20
	for range updates {
		script = fmt.Appendf(script, "select sum(n) into @n from t where k in (%d", random.IntN(rows))
		for range 9 {
			script = fmt.Appendf(script, ", %d", random.IntN(rows))
		}
		script = fmt.Appendf(script, ");\nupdate t set n = n + 1 where k = %d;\n", random.IntN(rows))
	}
	script = append(script, "select sum(n) into outfile 'total' from t;\n"...)
	result, err := elapsed(func() error {
		_, err := execute(ctx, dir, nil, script, "mariadbd", "--no-defaults", "--bootstrap", "--skip-networking", "--skip-innodb",
			"--default-storage-engine=MyISAM", "--silent-startup", "--datadir="+dir, fmt.Sprint("--user=", os.Geteuid()))
		return err
	})
	if err != nil {
		return Result{}, err
	}
	return result, verifyFile(dir+"/bench/total", fmt.Appendln(nil, updates))
}

// gdbm fetches a random record after each one that it stores. The library maps the file, and
// extends it with write.
func gdbm(ctx context.Context, dir string, keys int) (Result, error) {
	var script, want []byte
	random := rand.New(rand.NewPCG(1, 2))
	for key := range keys {
		earlier := random.IntN(key + 1)
		script = fmt.Appendf(script, "store k%d v%0*d\nfetch k%d\n", key, valueSize, key, earlier)
		want = fmt.Appendf(want, "v%0*d\n", valueSize, earlier)
	}
	return elapsed(func() error {
		got, err := execute(ctx, dir, nil, script, "gdbmtool", "--norc", "--quiet", "--newdb", "data.gdbm")
		if err == nil && !bytes.Equal(got, want) {
			return fmt.Errorf("%w: gdbmtool fetches wrong values in %s", ErrStale, dir)
		}
		return err
	})
}

// scanAfterCommits alternates between changing one row and reading all.
func scanAfterCommits(ctx context.Context, dir string, scans int) (Result, error) {
	return elapsed(func() error {
		return withSQLite(ctx, dir, func(ask query) error {
			_, err := times(ctx, scans, func(int) error {
				if err := ask.updateRow(); err != nil {
					return err
				}
				return ask.scan()
			})
			return err
		})
	})
}
