package coherence

import (
	"bufio"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
)

func init() { cluster.Register("sqlite wal", commitInTurns) }

// SQLite's WAL mode keeps its index in a shared mapping, under fcntl locks. With a connection on
// each of two mounts, every commit is either kept or refused with an error.
func TestSQLiteWALLosesNoCommit(t *testing.T) { // G3
	cluster.NeedsProgram(t, "sqlite3")
	mappingInBothNamespaces(t, "sqlite wal")
}

// sqliteShell is a running sqlite3 program, and so one connection.
type sqliteShell struct {
	cmd    *exec.Cmd
	input  io.WriteCloser
	output *bufio.Scanner
}

func startSQLite(mount string) *sqliteShell {
	cmd := exec.Command("sqlite3", "-batch", "-init", "/dev/null", filepath.Join(mount, "db"))
	input, err := cmd.StdinPipe()
	orPanic(err)
	output, err := cmd.StdoutPipe()
	orPanic(err)
	cmd.Stderr = cmd.Stdout
	orPanic(cmd.Start())
	return &sqliteShell{cmd: cmd, input: input, output: bufio.NewScanner(output)}
}

// run returns the rows and error messages of a statement.
func (s *sqliteShell) run(statement string) string {
	const marker = "end of output"
	_, err := fmt.Fprintf(s.input, "%s;\n.print %s\n", statement, marker)
	orPanic(err)
	var lines []string
	for s.output.Scan() {
		if s.output.Text() == marker {
			return strings.Join(lines, " ")
		}
		lines = append(lines, s.output.Text())
	}
	panic(fmt.Sprintf("sqlite3 ended during %q: %v: %q", statement, s.cmd.Wait(), lines))
}

// quit ignores the exit code, which only repeats that a statement was refused.
func (s *sqliteShell) quit() {
	s.input.Close()
	s.cmd.Wait()
}

func commitInTurns(mounts []string) error {
	c := &check{}
	shells := []*sqliteShell{startSQLite(mounts[0])}
	if mode := shells[0].run("pragma journal_mode=wal; create table t(x)"); mode != "wal" {
		return fmt.Errorf("creating the database printed %q", mode)
	}
	shells = append(shells, startSQLite(mounts[1]))
	shells[1].run("select * from t")
	var committed []string
	for i := range 40 {
		if refusal := shells[i%2].run(fmt.Sprintf("insert into t values (%d)", i)); refusal == "" {
			committed = append(committed, fmt.Sprint(i))
		} else {
			c.that(i%2 == 1, "the first connection's insert %d: %s", i, refusal)
		}
	}
	for _, shell := range shells {
		shell.quit()
	}
	for _, mount := range mounts {
		shell := startSQLite(mount)
		got, want := shell.run("select x from t order by x"), strings.Join(committed, " ")
		c.that(got == want, "%s has the rows %q, want %q", filepath.Base(mount), got, want)
		integrity := shell.run("pragma integrity_check")
		c.that(integrity == "ok", "integrity check: %s", integrity)
		shell.quit()
	}
	return c.err()
}
