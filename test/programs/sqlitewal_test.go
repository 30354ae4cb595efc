package programs

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// walScene is a cluster whose sessions expire soon, for databases in WAL mode.
type walScene struct {
	*cluster.Cluster
	t *testing.T
}

func newWALScene(t *testing.T) walScene { return newWALSceneAmid(t, 0) }

// newWALSceneAmid takes the value of cluster.Options.Background.
func newWALSceneAmid(t *testing.T, background time.Duration) walScene {
	cluster.NeedsProgram(t, "sqlite3")
	cluster.NeedsLeases(t)
	t.Parallel()
	return walScene{cluster.Start(t, cluster.Options{Background: background, Memory: true, MasterArgs: []string{"--lease-time", "3s"}}), t}
}

// connection is a process of sqlite3 that stays open between statements.
type connection struct {
	t     *testing.T
	job   *cluster.Job
	input *os.File
}

// connect opens a database, and creates it if need be.
func (s walScene) connect(m *cluster.Mount, name string) *connection {
	s.t.Helper()
	c := s.start(m, name)
	c.expect(`PRAGMA journal_mode=WAL; PRAGMA synchronous=FULL; CREATE TABLE IF NOT EXISTS t(k);`, "wal")
	return c
}

func (s walScene) start(m *cluster.Mount, name string) *connection {
	fifo := filepath.Join(s.t.TempDir(), "input")
	expect.NoError(s.t, unix.Mkfifo(fifo, 0o600))
	input, err := os.OpenFile(fifo, os.O_RDWR, 0)
	expect.NoError(s.t, err)
	s.t.Cleanup(func() { input.Close() })
	job := start(s.Cluster, "/", `exec stdbuf -oL sqlite3 -cmd '.timeout 60000' "$1" <"$2"`, filepath.Join(m.Path, name), fifo)
	return &connection{s.t, job, input}
}

// run returns the output of statements, errors included.
func (c *connection) run(sql string) (output string) {
	c.t.Helper()
	before := len(c.job.Output())
	fmt.Fprintf(c.input, "%s\n.print done\n", sql)
	cluster.Until(c.t, cluster.JobLimit, "sqlite3 has run "+sql, func() error {
		var done bool
		if output, done = strings.CutSuffix(c.job.Output()[before:], "done\n"); done {
			return nil
		} else if c.job.Done() {
			c.t.Fatalf("sqlite3 has ended: %v: %s", c.job.Ended(), output)
		}
		return errors.New(output)
	})
	return strings.TrimSpace(output)
}

func (c *connection) expect(sql, want string) {
	c.t.Helper()
	if got := c.run(sql); got != want {
		c.t.Fatalf("%s gave %q, want %q", sql, got, want)
	}
}

const insertRow = `INSERT INTO t VALUES (zeroblob(2000));`

func (c *connection) insert(rows int) {
	c.t.Helper()
	c.expect(strings.Repeat(insertRow, rows), "")
}

func (c *connection) finds(rows int) {
	c.t.Helper()
	c.expect(`SELECT count(*) FROM t; PRAGMA integrity_check;`, fmt.Sprint(rows, "\nok"))
}

// close waits until the process has closed the database and ended.
func (c *connection) close() {
	c.input.Close()
	_, _ = c.job.Wait(cluster.JobLimit) // it fails if any statement has
}

func TestWALSurvivesACrashOfTheWorker(t *testing.T) {
	testsize.Timers(t)
	s := newWALScene(t)
	a, b := s.Mount(), s.Mount()
	for name, other := range map[string]*cluster.Mount{"same": a, "other": b} {
		survivor, writer := s.connect(other, name), s.connect(a, name)
		writer.insert(10)
		writer.expect("BEGIN IMMEDIATE;"+insertRow, "")
		a.Crash()
		survivor.finds(10)
		writer.expect("COMMIT;", "")
		a.Crash()
		s.connect(b, name).finds(11)
		survivor.insert(1)
		writer.finds(12)
	}
}

// A new leader knows that a session has expired, but not that its locks have passed to a successor.
func TestWALReadersPassAWriterAfterACrashAndAFailover(t *testing.T) {
	testsize.Timers(t)
	s := newWALScene(t)
	a, b := s.Mount(), s.Mount()
	reader, writer := s.connect(b, "db"), s.connect(a, "db")
	writer.insert(10)
	writer.expect("BEGIN IMMEDIATE;"+insertRow, "")
	a.Crash()
	writer.finds(11)
	s.Master.Kill()
	s.Master.Launch()
	reader.finds(10)
	s.connect(s.Mount(), "db").finds(10)
	writer.expect("COMMIT;", "")
	reader.finds(11)
}

// The master cannot know which locks a mount had that died with it. That must not disturb a database
// that was opened later, nor a writer at work.
func TestWALIgnoresAnotherMountsOutage(t *testing.T) {
	testsize.Timers(t)
	s := newWALSceneAmid(t, -1)
	m, snapshots := s.Mount(), 0
	snapshot := func() {
		snapshots++
		s.Tool("snapshot", "create", ":/", fmt.Sprint("s", snapshots)).Must()
	}
	outage := func() {
		dead := s.Mount()
		s.Shell(dead.Path, "date >other; sync other")
		s.Master.Kill()
		dead.Kill()
		s.Master.Launch()
		snapshot() // waits for the dead session's end
	}
	s.connect(m, "db").close()
	outage()
	for rows, step := range []struct {
		begin      string
		endsLeases func()
	}{
		{"BEGIN; SELECT * FROM t WHERE 0 = k;", snapshot},
		{"BEGIN IMMEDIATE;", snapshot},
		{"BEGIN IMMEDIATE;", outage},
	} {
		c := s.start(m, "db")
		c.expect(step.begin, "")
		step.endsLeases()
		c.expect(insertRow+"COMMIT;", "")
		c.finds(rows + 1)
		c.close()
	}
}

func (s walScene) openIndex(m *cluster.Mount, name string) *os.File {
	index, err := os.OpenFile(filepath.Join(m.Path, name+"-shm"), os.O_RDWR, 0)
	expect.NoError(s.t, err)
	s.t.Cleanup(func() { index.Close() })
	return index
}

func setLock(f *os.File, mode int16, start, length int64) error {
	return unix.FcntlFlock(f.Fd(), unix.F_SETLK, &unix.Flock_t{Type: mode, Start: start, Len: length})
}

func TestWALRebuildThatWaitsForAWriterIsBusy(t *testing.T) {
	testsize.Timers(t)
	s := newWALScene(t)
	a, b := s.Mount(), s.Mount()
	reader, writer := s.connect(b, "db"), s.connect(a, "db")
	writer.insert(10)
	writer.expect("BEGIN IMMEDIATE;"+insertRow, "")
	index := s.openIndex(b, "db")
	_, err := index.WriteAt([]byte{0}, 12) // the flag isInit
	expect.NoError(t, err, index.Sync())
	if out := reader.run(".timeout 0\nSELECT count(*) FROM t;"); !strings.Contains(out, "database is locked") {
		t.Errorf("a reader without a busy timeout got %q", out)
	}
	writer.expect("COMMIT;", "")
	reader.finds(11)
}

// The holder of the read marks stands for a host that has died, and whose session has yet to expire.
func TestWALReaderOutlastsAStalledHost(t *testing.T) {
	testsize.Timers(t)
	const sqliteGivesUp = 10 * time.Second
	s := newWALScene(t)
	a, b := s.Mount(), s.Mount()
	reader := s.connect(b, "db")
	reader.insert(10)
	index := s.openIndex(a, "db")
	expect.NoError(t, setLock(index, unix.F_WRLCK, 124, 4))
	defer time.AfterFunc(3*sqliteGivesUp/2, func() { index.Close() }).Stop()
	reader.finds(10)
}

func TestLocksLikeSQLitesOnAnotherFileAreExact(t *testing.T) {
	testsize.Timers(t)
	s := newWALScene(t)
	a, b := s.Mount(), s.Mount()
	expect.NoError(t, os.WriteFile(filepath.Join(a.Path, "records-shm"), make([]byte, 200), 0o644))
	holder, other := s.openIndex(a, "records"), s.openIndex(b, "records")
	expect.NoError(t, setLock(holder, unix.F_RDLCK, 128, 1), setLock(holder, unix.F_WRLCK, 120, 1))
	expect.NoError(t, setLock(other, unix.F_WRLCK, 119, 1), setLock(other, unix.F_UNLCK, 119, 1))
	expect.NoError(t, setLock(holder, unix.F_WRLCK, 119, 1), setLock(holder, unix.F_UNLCK, 120, 1))
	if err := setLock(other, unix.F_WRLCK, 119, 1); err != unix.EAGAIN {
		t.Errorf("locking a byte that another process holds: %v", err)
	}
}

// Commits that are not synced may be lost, but the index must not go on naming them. The writer
// works from cached pages while all chunkservers are stopped, and a mount's restart would drop those.
func TestWALSurvivesTheLossOfUnsyncedCommits(t *testing.T) {
	testsize.Timers(t)
	s := newWALSceneAmid(t, -1)
	a := s.Mount()
	survivor, writer := s.connect(a, "db"), s.connect(a, "db")
	writer.insert(5)
	writer.expect("PRAGMA synchronous=NORMAL;", "")
	for _, p := range s.Chunkservers {
		p.Pause()
	}
	writer.insert(2)
	a.Crash()
	for _, p := range s.Chunkservers {
		p.Resume()
	}
	survivor.expect(`SELECT count(*) >= 5 FROM t; PRAGMA integrity_check;`, "1\nok")
}

func TestWALSurvivesTheDeathOfAMount(t *testing.T) {
	testsize.Timers(t)
	s := newWALScene(t)
	a, b := s.Mount(), s.Mount()
	idle, reader, closer := s.connect(b, "idle"), s.connect(b, "reader"), s.connect(b, "closer")
	s.connect(a, "idle").insert(10)
	for _, name := range []string{"reader", "closer"} {
		// It is as if the mount had died after the log's fsync and before the index was written back.
		writer := s.connect(a, name)
		writer.insert(9)
		index, before := s.openIndex(a, name), make([]byte, 32<<10)
		_, err := index.ReadAt(before, 0)
		expect.NoError(s.t, err)
		writer.insert(1)
		expect.NoError(s.t, setLock(index, unix.F_WRLCK, 120, 1))
		_, err = index.WriteAt(before, 0)
		expect.NoError(s.t, err, index.Sync())
	}
	a.Kill()
	idle.finds(10)
	// While the dead writer has its lock, the tenth row is not committed. The read above waits for the
	// end of its session only if nothing else has recalled its leases.
	cluster.Until(t, limit, "the dead mount's session has ended", func() error {
		status, err := s.Status()
		for _, session := range status.GetSessions() {
			if strings.HasSuffix(session.Client, a.Path) {
				return fmt.Errorf("%s has one", session.Client)
			}
		}
		return err
	})
	reader.finds(10)
	closer.close() // copies the log and deletes it
	s.connect(b, "closer").finds(10)
}

func TestWALRefusesAWriterWhoseSessionHasExpired(t *testing.T) {
	testsize.Timers(t)
	s := newWALScene(t)
	a, b := s.Mount(), s.Mount()
	survivor, stale, alone := s.connect(b, "db"), s.connect(a, "db"), s.connect(a, "alone")
	alone.insert(5)
	stale.insert(5)
	stale.expect("BEGIN IMMEDIATE;"+insertRow, "")
	a.Pause()
	survivor.insert(3)
	a.Resume()
	if out := stale.run("COMMIT;"); !strings.Contains(out, "I/O error") {
		t.Errorf("a commit under the lost lock gave %q", out)
	}
	survivor.finds(8)
	s.connect(a, "db").finds(8)
	alone.close() // must not delete the log, because its index has lost the stores
	s.connect(a, "alone").finds(5)
}

func TestWALOnTwoMountsNeedsLeases(t *testing.T) {
	s := newWALScene(t)
	leased, unleased := s.Mount(), s.Mount("-o", "no-leases")
	for name, mounts := range map[string][2]*cluster.Mount{"one": {leased, unleased}, "other": {unleased, leased}} {
		first := s.connect(mounts[0], name)
		s.connect(mounts[0], name).insert(1)
		if out := s.start(mounts[1], name).run(insertRow); !strings.Contains(out, "I/O error") {
			t.Errorf("the second mount gave %q", out)
		}
		first.finds(1)
	}
}
