package chaos

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"strings"

	"golang.org/x/sync/errgroup"
)

// sqlite keeps one connection on each mount to a database in WAL mode, and commits on all at once.
type sqlite struct {
	connections []*connection
}

// connection is a running sqlite3 program.
type connection struct {
	cmd       *exec.Cmd
	input     io.WriteCloser
	output    *bufio.Scanner
	committed int
}

func connect(dir string) (c *connection, err error) {
	c = &connection{cmd: exec.Command("sqlite3", "-batch", "-init", "/dev/null", filepath.Join(dir, "db"))}
	if c.input, err = c.cmd.StdinPipe(); err != nil {
		return nil, err
	}
	output, err := c.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	c.cmd.Stderr, c.output = c.cmd.Stdout, bufio.NewScanner(output)
	if err := c.cmd.Start(); err != nil {
		return nil, err
	}
	return c, c.expect("600000 wal 50", "pragma busy_timeout = 600000; pragma journal_mode = wal; pragma synchronous = full; pragma wal_autocheckpoint = 50")
}

// expect runs statements, and compares their rows and error messages, joined by spaces, with want.
func (c *connection) expect(want, statements string) error {
	const marker = "end of output"
	if _, err := fmt.Fprintf(c.input, "%s;\n.print %s\n", statements, marker); err != nil {
		return err
	}
	var lines []string
	for c.output.Scan() && c.output.Text() != marker {
		lines = append(lines, c.output.Text())
	}
	if got := strings.Join(lines, " "); got != want || c.output.Text() != marker {
		return fmt.Errorf("WRONG: %v answers %q with %q, want %q", c.cmd.Args, statements, got, want)
	}
	return nil
}

func (c *connection) close() error { return errors.Join(c.input.Close(), c.cmd.Wait()) }

func startSQLite(_ string, dirs []string) (program, error) {
	s := &sqlite{}
	for _, dir := range dirs {
		c, err := connect(dir)
		if err != nil {
			return nil, err
		}
		s.connections = append(s.connections, c)
	}
	return s, s.connections[0].expect("", "create table commits(writer, n, primary key(writer, n)) without rowid; create table blobs(k integer primary key, v)")
}

func (s *sqlite) step(n int) error {
	var all errgroup.Group
	for writer, c := range s.connections {
		all.Go(func() error {
			for range 1 + (n+writer)%4 {
				if err := c.expect("", fmt.Sprintf("begin immediate; insert into commits values(%d, %d); "+
					"replace into blobs values(abs(random()) %% 200, randomblob(abs(random()) %% 9000)); commit", writer, c.committed)); err != nil {
					return err
				}
				c.committed++
			}
			return nil
		})
	}
	if err := all.Wait(); err != nil {
		return err
	}
	return s.check(s.connections[n%len(s.connections)], n%15 == 0)
}

// check wants every acknowledged commit.
func (s *sqlite) check(through *connection, integrity bool) error {
	var counts []string
	for _, c := range s.connections {
		counts = append(counts, fmt.Sprintf("%d|%d", c.committed, c.committed-1))
	}
	err := through.expect(strings.Join(counts, " "), "select count(*), max(n) from commits group by writer order by writer")
	if err == nil && integrity {
		err = through.expect("ok", "pragma integrity_check")
	}
	return err
}

func (s *sqlite) finish(dir string) error {
	for _, c := range s.connections {
		if err := c.close(); err != nil {
			return err
		}
	}
	c, err := connect(dir)
	if err != nil {
		return err
	}
	return errors.Join(s.check(c, true), c.close())
}
