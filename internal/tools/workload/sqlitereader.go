package workload

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"os/exec"
	"strconv"
	"time"
)

// SQLiteReader names the workload that scans a database while another mount changes it.
const SQLiteReader = "sqlite_reader_scans"

// sqliteReader queries a database that a service on the other mount keeps open, and changes five
// times a second.
func sqliteReader(scans int) *Workload {
	in := input{SQLiteReader, "sqlite3", sqliteBytes, fillSQLite}
	return in.workload("", func(ctx context.Context, writer, reader string) (result Result, err error) {
		err = withSQLite(ctx, writer, func(service query) error {
			update := func(int) error { return service.updateRow() }
			if err := update(0); err != nil { // the service has the file open before the reader
				return err
			}
			return withSQLite(ctx, reader, func(ask query) error {
				speed, err := rateBeside(ctx, 200*time.Millisecond, update, func(ctx context.Context) (int, error) {
					return times(ctx, scans, func(int) error { return ask.scan() })
				})
				result.Value = float64(scans) / speed.Value
				return err
			})
		})
		return result, err
	})
}

// query runs statements that print one number, and checks it.
type query func(statements string, want int) error

// The table exceeds SQLite's own cache.
const (
	sqliteRows    = 20000
	sqliteRowSize = 400
	sqliteBytes   = 9 << 20
)

func fillSQLite(ctx context.Context, dir string) error {
	return withSQLite(ctx, dir, func(ask query) error {
		return ask(fmt.Sprintf("create table t(k integer primary key, v); with recursive n(i) as (values(1) union all "+
			"select i+1 from n where i < %d) insert into t select i, zeroblob(%d) from n; select changes()", sqliteRows, sqliteRowSize), sqliteRows)
	})
}

func (ask query) updateRow() error {
	return ask(fmt.Sprintf("update t set v = randomblob(%d) where k = 1; select changes()", sqliteRowSize), 1)
}

func (ask query) scan() error { return ask("select sum(length(v)) from t", sqliteRows*sqliteRowSize) }

// withSQLite keeps the database in dir open, in one process, while use runs.
func withSQLite(ctx context.Context, dir string, use func(query) error) error {
	cmd := exec.CommandContext(ctx, "sqlite3", "-bail", "-batch", "-init", "/dev/null", "-cmd", ".timeout 30000", "data.db")
	cmd.Dir = dir
	in, err := cmd.StdinPipe()
	if err != nil {
		return err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	cmd.Stderr = cmd.Stdout
	if err := cmd.Start(); err != nil {
		return err
	}
	answers := bufio.NewScanner(out)
	err = use(func(statements string, want int) error {
		if _, err := io.WriteString(in, statements+";\n"); err != nil {
			return fmt.Errorf("sqlite3: %w", err)
		}
		answers.Scan()
		if got, err := strconv.Atoi(answers.Text()); err != nil {
			return fmt.Errorf("sqlite3: %s", cmp.Or(answers.Text(), "no answer"))
		} else if got != want {
			return fmt.Errorf("%w: sqlite3 answers %d, not %d", ErrStale, got, want)
		}
		return nil
	})
	return cmp.Or(err, in.Close(), cmd.Wait())
}
